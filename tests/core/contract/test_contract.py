"""What every component has agreed to: probes that read real answers, and golden files."""

import inspect
import json
import os
import re
from dataclasses import replace
from difflib import unified_diff
from pathlib import Path

import pytest

from holdfast import catalog
from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import File, Program
from holdfast.core.contract.probes import Answer, State, reading_of
from holdfast.core.contract.programs import DIGESTS_FOLDER, is_launcher, program_sources
from holdfast.core.contract.templates import program_source
from holdfast.core.design.render import describe_part
from holdfast.core.registry import registry
from holdfast.host.probe_runner import load_function
from tests.support import project
from tests.support.layouts import (
    SAMPLES,
    home,
    probe_of,
    probes,
    samples,
)

UPDATE = os.environ.get("UPDATE_GOLDEN") == "1"


def test_no_command_of_root_keeps_the_environment_of_a_service() -> None:
    bare = re.compile(r"^Exec\w+=[-@:]*\+", re.MULTILINE)
    found = [each.name for each in project.in_components("templates/*.j2") if bare.search(each.read_text())]
    assert found == [], "write {{ as_root }}"


# Probes


PROBES = [pytest.param(name, probe, id=f"{name}/{probe}") for name in registry() for probe in probes(name)]


@pytest.mark.parametrize(("component", "sample"), SAMPLES)
def test_a_captured_answer_reads_as_expected(component: str, sample: Path) -> None:
    data = json.loads(sample.read_text())
    expected = data.pop("expect")
    reading = reading_of(probes(component)[probe_of(sample)], data)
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
    "answer",
    [
        {"exit_code": 1, "stderr": "No such file or directory"},
        {"error": "No such file or directory"},
        {"exception": "KeyError: 'x'"},
        {"exit_code": 0, "stdout": "\0\ufffd]{"},
        {"exit_code": 0, "stdout": "[1, 2]\n{}\n"},
        {},
    ],
    ids=["failed", "error", "exception", "garbage", "strange", "empty"],
)
def test_a_reader_survives_nonsense_and_never_takes_it_for_health(component: str, probe: str, answer: Answer) -> None:
    reading = reading_of(probes(component)[probe], answer)
    assert answer.get("exit_code") == 0 or reading.state is not State.OK


@pytest.mark.parametrize(("component", "name"), PROBES)
@pytest.mark.parametrize("exit_code", [124, 28], ids=["ours", "curl's"])
def test_a_probe_that_timed_out_is_unknown_whatever_it_had_said(component: str, name: str, exit_code: int) -> None:
    probe = probes(component)[name]
    said = [json.loads(path.read_text()).get("stdout", "") for path in samples(component) if probe_of(path) == name]
    (reading,) = {repr(reading_of(probe, {"exit_code": exit_code, "stdout": stdout})) for stdout in ("", *said)}
    bare = reading_of(replace(probe, read=lambda _: pytest.fail("it reached the reader")), {"exit_code": exit_code})
    assert reading == repr(bare)
    assert (bare.state, bare.timed_out, bare.role, bare.facts) == (State.UNKNOWN, True, "", {})
    assert "timed out" in bare.reason


@pytest.mark.parametrize(("component", "name"), PROBES)
def test_a_probe_has_no_time_limit_of_its_own(component: str, name: str) -> None:
    """A slow host could not stretch it, and a script would go on with half an answer."""
    options = json.dumps(probes(component)[name].collect.options)
    assert not re.findall(r"--max-time|--connect-timeout|\btimeout [-$\\0-9]", options)


@pytest.mark.parametrize(("component", "name"), PROBES)
def test_a_collector_accepts_the_options_of_its_probe(component: str, name: str) -> None:
    call = probes(component)[name].collect
    inspect.signature(load_function({"function": call.function, "options": {}})).bind(**call.options)


@pytest.mark.parametrize(("component", "name"), PROBES)
def test_servers_have_the_code_of_a_probe(component: str, name: str) -> None:
    probe = probes(component)[name]
    reader = getattr(probe.read, "func", probe.read)
    for module in (probe.collect.function.partition(":")[0], reader.__module__):
        assert f"{module.replace('.', '/')}.py" in program_sources()


# Golden files


def rendered(component: str) -> dict[str, str]:
    """The files of a component on host a, and its other parts in words.

    Digests of code are left out, so that the golden files do not change with every edit of a program.
    """
    parts = home(component).parts[Member(component, "a")]
    own = programs(component)
    words = [describe_part(replace(part, digest="…") if isinstance(part, Program) else part) for part in parts]
    texts = {}
    for file in (part for part in parts if isinstance(part, File)):
        if file.content in own:
            words.append(f"{file.path} is {own[file.content]} as it is")
        elif is_launcher(file):
            words.append(f"{file.path} runs {file.content.splitlines()[-1]}")
        elif not file.path.startswith(DIGESTS_FOLDER):
            texts[file.path.lstrip("/")] = file.content
    return texts | {"PARTS.txt": "".join(f"{line}\n" for line in words if line)}


def programs(component: str) -> dict[str, str]:
    """Text → name of what a component ships as it is: a golden copy would show nothing that the file does not."""
    folder = project.COMPONENTS[component]
    # A template that takes no values is a program like any other.
    kinds = ("service/*.py", *(f"templates/*.{kind}.j2" for kind in ("sh", "js", "html", "css")))
    own = (path for kind in kinds for path in sorted(folder.glob(kind)))
    package = catalog.COMPONENTS[component]
    shipped = {path: program_source(package, path.stem) if path.suffix == ".py" else path.read_text() for path in own}
    return {text: path.relative_to(folder).as_posix() for path, text in shipped.items()}


def golden(component: str) -> dict[str, str]:
    folder = project.COMPONENTS[component] / "golden"
    return {path.relative_to(folder).as_posix(): path.read_text() for path in folder.rglob("*") if path.is_file()}


def rewrite(component: str, files: dict[str, str]) -> None:
    folder = project.COMPONENTS[component] / "golden"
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
