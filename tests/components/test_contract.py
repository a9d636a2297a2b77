"""What every component has agreed to: probes that read real answers, and golden files."""

import json
import os
import re
from collections.abc import Iterator
from dataclasses import replace
from difflib import unified_diff
from functools import cache
from pathlib import Path

import pytest
from ruamel.yaml import YAML

from holdfast.components import registry
from holdfast.design.design import Design, make_design
from holdfast.design.render import describe_part
from holdfast.model.component import Context
from holdfast.model.member import Member
from holdfast.model.parts import File, Part, Unit
from holdfast.model.probes import Output, Probe, State, reading_of
from holdfast.model.staging import Staging
from holdfast.model.templates import program_source
from tests.support import project
from tests.support.cluster_files import build_design

EXAMPLE = project.ROOT / "cluster.yaml"
UPDATE = os.environ.get("UPDATE_GOLDEN") == "1"
# The golden files must not change with every line of a program that services share.
PROGRAM_DIGEST = re.compile('(?<="program": ")[0-9a-f]{12}')
# Units of the operating system that every machine has; a file may reload or restart them.
OF_THE_SYSTEM = {"ssh.service", "systemd-journald.service", "systemd-sysctl.service", "systemd-networkd.service"}

LARGE = """
name: large
hosts:
  edge1: {address: 10.80.0.11, zone: rack1}
  edge2: {address: 10.80.0.12, zone: rack2}
  app1: {address: 10.80.0.21, zone: rack1}
  app2: {address: 10.80.0.22, zone: rack2}
  db1: {address: 10.80.0.31, zone: rack1}
  db2: {address: 10.80.0.32, zone: rack2}
  db3: {address: 10.80.0.33, zone: rack3}
  mem1: {address: 10.80.0.41, zone: rack1}
  mem2: {address: 10.80.0.42, zone: rack2}
layers:
  edge: {hosts: [edge1, edge2], vip: 10.80.0.100}
  app: {hosts: [app1, app2], source: examples/shop, command: python3 -m shop, port: 8000}
  database: {hosts: [db1, db2, db3]}
  cache: {hosts: [mem1, mem2, db3]}
"""
DATA_ONLY = """
name: data
hosts: {x: 10.81.0.11, y: 10.81.0.12, z: 10.81.0.13}
layers:
  database: {hosts: [x, y, z]}
"""
LAYOUTS = {"three": EXAMPLE.read_text(), "nine": LARGE, "data": DATA_ONLY}


def design(layout: str) -> Design:
    return build_design(LAYOUTS[layout])


def members(layout: str) -> Iterator[tuple[Member, tuple[Part, ...]]]:
    return iter(design(layout).parts.items())


def test_no_command_of_root_keeps_the_environment_of_a_service() -> None:
    bare = re.compile(r"^Exec\w+=[-@:]*\+", re.MULTILINE)
    found = [each.name for each in project.COMPONENTS.glob("*/templates/*.j2") if bare.search(each.read_text())]
    assert found == [], "write {{ as_root }}"


# Probes


def units(made: Design) -> set[str]:
    """The names of all systemd units of a design."""
    return {part.name for parts in made.parts.values() for part in parts if isinstance(part, Unit)}


@cache
def home(component: str) -> Design:
    """The example; for an engine that serves none of its layers, with what that engine is for."""
    if component in design("three").components:
        return design("three")
    data = YAML(typ="safe", pure=True).load(LAYOUTS["three"])
    if component == "staging":
        stagings = {"app": Staging("staging.example.org", "a")}
        return make_design(replace(design("three").spec, stagings=stagings))
    if (kind := registry()[component].kind) in data["layers"]:
        data["layers"][kind] = {"engine": component}
        if registry()[component].backups.back_up:
            data["layers"]["backup"] = {}
    elif registry()[component].leading.begin_term or registry()[component].beside == "files":
        data["sites"] = {"north": {}, "south": {"standby": True}}
        data["hosts"]["z"] = {"address": "10.78.0.11", "site": "south"}
        if beside := registry()[component].beside:
            data["layers"][beside] = {}
            data["layers"]["app"]["files"] = [beside]
    elif component == "wireguard":
        hosts = {"a": "203.0.113.2", "b": "203.0.113.77", "c": "198.51.100.9"}
        data = {"name": data["name"], "wireguard": True, "hosts": hosts, "layers": data["layers"] | {"edge": {}}}
    elif component == "exim":
        data["mail"] = {"server": "smtp.example.org", "sender": "web@example.org", "user": "web", "password": "key"}
    elif kind == "files":
        data["layers"][kind] = {"engine": component}
        data["layers"]["app"]["files"] = [kind]
    elif kind:
        data["layers"][kind] = {"engine": component, "hosts": ["a", "b"]}
    else:
        data["layers"] |= {"backup": {}, "logs": {}, "metrics": {"hosts": ["a", "b"]}}
        data["layers"]["app"] |= {"files": ["uploads"], "domains": ["shop.example.org"]}
        data["layers"]["edge"]["acme"] = "ops@example.org"
        if component == "announcer":
            data["layers"]["edge"]["announce"] = {"command": "move-ip", "dry_run": "show-ip", "key": "token"}
    return build_design(json.dumps(data))


def context(component: str) -> Context:
    return home(component).contexts[Member(component, "a")]


def probes(component: str) -> dict[str, Probe]:
    return {probe.name: probe for probe in registry()[component].probes(context(component))}


def samples(component: str) -> list[Path]:
    return sorted((project.COMPONENTS / component / "samples").glob("*.json"))


def probe_of(sample: Path) -> str:
    return sample.stem.split("-", 1)[0]


SAMPLES = [pytest.param(name, path, id=f"{name}/{path.stem}") for name in registry() for path in samples(name)]
PROBES = [pytest.param(name, probe, id=f"{name}/{probe}") for name in registry() for probe in probes(name)]


@pytest.mark.parametrize(("component", "sample"), SAMPLES)
def test_a_captured_answer_reads_as_expected(component: str, sample: Path) -> None:
    data = json.loads(sample.read_text())
    expected = data.pop("expect")
    reading = reading_of(probes(component)[probe_of(sample)], Output(**data))
    got = {"state": reading.state.value, "role": reading.role, "reason": reading.reason, "facts": dict(reading.facts)}
    assert {key: got[key] for key in expected} == expected
    assert reading.state.value == "ok" or reading.reason, "a member that is not well says why"


@pytest.mark.parametrize(("component", "probe"), PROBES)
def test_a_probe_has_a_healthy_and_a_sick_sample(component: str, probe: str) -> None:
    own = [path for path in samples(component) if probe_of(path) == probe]
    states = {json.loads(path.read_text())["expect"]["state"] for path in own}
    assert "ok" in states, f"{component}/samples has no healthy answer for probe {probe}"
    assert states - {"ok"}, f"{component}/samples has no sick answer for probe {probe}"


@pytest.mark.parametrize(("component", "probe"), PROBES)
@pytest.mark.parametrize(
    "output",
    [
        Output(1, stderr="No such file or directory"),
        Output(0, "\0\ufffd]{"),
        Output(0, "[1, 2]\n{}\n"),
    ],
    ids=["failed", "garbage", "strange"],
)
def test_a_reader_survives_nonsense_and_never_takes_it_for_health(component: str, probe: str, output: Output) -> None:
    try:
        reading = probes(component)[probe].read(output)
    except (ValueError, KeyError, IndexError, TypeError, AttributeError):
        return  # the runner reads this as unknown
    assert output.exit_code == 0 or reading.state.value != "ok"


@pytest.mark.parametrize(("component", "name"), PROBES)
@pytest.mark.parametrize("exit_code", [124, 28], ids=["ours", "curl's"])
def test_a_probe_that_timed_out_is_unknown_whatever_it_had_said(component: str, name: str, exit_code: int) -> None:
    probe = probes(component)[name]
    said = [json.loads(path.read_text()).get("stdout", "") for path in samples(component) if probe_of(path) == name]
    (reading,) = {repr(reading_of(probe, Output(exit_code, stdout))) for stdout in ("", *said)}
    bare = reading_of(replace(probe, read=lambda _: pytest.fail("it reached the reader")), Output(exit_code))
    assert reading == repr(bare)
    assert (bare.state, bare.timed_out, bare.role, bare.facts) == (State.UNKNOWN, True, "", {})
    assert "timed out" in bare.reason


@pytest.mark.parametrize(("component", "name"), PROBES)
def test_a_probe_has_no_time_limit_of_its_own(component: str, name: str) -> None:
    """A slow host could not stretch it, and a script would go on with half an answer."""
    argv = probes(component)[name].argv
    parts = home(component).parts[Member(component, "a")]
    scripts = [part.content for part in parts if isinstance(part, File) and part.path == argv[0]]
    assert not re.findall(r"--max-time|--connect-timeout|\btimeout [-$\"0-9]", "\n".join([" ".join(argv), *scripts]))


# Golden files


def rendered(component: str) -> dict[str, str]:
    """The files of a component on host a, and its other parts in words."""
    parts = home(component).parts[Member(component, "a")]
    own = programs(component)
    files = [part for part in parts if isinstance(part, File)]
    words = [line for part in parts if (line := describe_part(part))]
    words += [f"{each.path} is {own[each.content]} as it is" for each in files if each.content in own]
    texts = {
        each.path.lstrip("/"): PROGRAM_DIGEST.sub("…", each.content) for each in files if each.content not in own
    }
    return texts | {"PARTS.txt": "".join(f"{line}\n" for line in words)}


def programs(component: str) -> dict[str, str]:
    """Text → name of what a component ships as it is: a golden copy would show nothing that the file does not."""
    folder, every = project.COMPONENTS / component, project.COMPONENTS.glob("*/readings.py")
    readers = {path.read_text(): f"readings.py of {path.parent.name}" for path in every}
    modules = (path for floor in ("host", "model") for path in (project.SRC / floor).glob("*.py"))
    shared = {path.read_text(): f"{path.parent.name}/{path.name}" for path in modules}
    # A template that takes no values is a program like any other.
    kinds = ("service/*.py", *(f"templates/*.{kind}.j2" for kind in ("sh", "js", "html", "css")))
    own = (path for kind in kinds for path in sorted(folder.glob(kind)))
    package = f"holdfast.components.{component}"
    shipped = {path: program_source(package, path.stem) if path.suffix == ".py" else path.read_text() for path in own}
    return {text: path.relative_to(folder).as_posix() for path, text in shipped.items()} | readers | shared


def golden(component: str) -> dict[str, str]:
    folder = project.COMPONENTS / component / "golden"
    return {path.relative_to(folder).as_posix(): path.read_text() for path in folder.rglob("*") if path.is_file()}


def rewrite(component: str, files: dict[str, str]) -> None:
    folder = project.COMPONENTS / component / "golden"
    for name in golden(component).keys() - files.keys():
        (folder / name).unlink()
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)


def difference(before: dict[str, str], after: dict[str, str]) -> str:
    """What changed, as a diff over all files."""
    return "\n".join(
        line
        for name in sorted(before.keys() | after.keys())
        for line in unified_diff(before.get(name, "").splitlines(), after.get(name, "").splitlines(), name, name, n=1)
    )


@pytest.mark.parametrize("component", list(registry()))
def test_files_are_as_they_were_looked_at(component: str) -> None:
    if UPDATE:
        rewrite(component, rendered(component))
    changes = difference(golden(component), rendered(component))
    assert not changes, f"look at this change; `make docs` accepts it\n{changes}"
