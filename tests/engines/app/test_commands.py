"""Lines from a Procfile run as they do in a shell, and an application needs no health path at first."""

import json
import re
import subprocess
from pathlib import Path

import pytest

from holdfast.config.shell_lines import needs_shell
from holdfast.core.contract.member import Member
from holdfast.core.contract.probes import State, reading_of
from holdfast.core.design.design import Design, make_design, weaknesses
from holdfast.core.fleet import probes_of
from holdfast.engines.app.containers import INIT_BASH, INIT_PROGRAM
from tests.support.applications import file
from tests.support.cluster_files import build_spec, cluster_file

UNITS = ("app", "app-worker-mail", "app-job-tidy")
SHOW = "printf [%s]"
LINES = [
    (f"{SHOW} --bind 0.0.0.0:$PORT", "[--bind][0.0.0.0:8000]"),
    (f'{SHOW} ${{WORKERS:-3}} "$TWO" $TWO', "[3][a b][a][b]"),
    (f"{SHOW} \"it's $PORT, isn't it\" '$PORT' \\$PORT", "[it's 8000, isn't it][$PORT][$PORT]"),
    (f"{SHOW} target/*.jar $((PORT + 1))", "[target/shop.jar][8001]"),
    (f"cd target && {SHOW} *", "[shop.jar]"),
    (f"{SHOW} a;{SHOW} b | cat", "[a][b]"),
    ("MODE=live printenv MODE", "live\n"),
    ("bin/web $PORT", "[8000]"),
    ("./bin/web plain", "[plain]"),
    (f"{SHOW} * [::]:80 a&b $host", "[*][[::]:80][a&b][$host]"),
]


def design_of(options: str) -> Design:
    return make_design(build_spec(cluster_file(f"edge: {{}}, app: {{{options}}}, database: {{}}", hosts="a")))


def start_command(design: Design, unit: str) -> list[str]:
    text = file(design, "app@a", f"/etc/systemd/system/{unit}.service")
    (line,) = re.findall("^ExecStart=-?(.*)$", text, re.MULTILINE)
    words = re.findall(r'"((?:[^"\\]|\\.)*)"', line)
    return [re.sub(r"\\(.)", r"\1", word).replace("%%", "%").replace("$$", "$") for word in words]


def output_of(folder: Path, argv: list[str], **variables: str) -> str:
    for name, text in {"target/shop.jar": "", "bin/web": f'#!/bin/sh\n{SHOW} "$@"\n'}.items():
        (folder / name).parent.mkdir(exist_ok=True)
        (folder / name).write_text(text)
        (folder / name).chmod(0o755)
    environment = {"PATH": "/usr/bin:/bin", "PORT": "8000", "TWO": "a b", **variables}
    return subprocess.run(argv, cwd=folder, env=environment, capture_output=True, text=True, check=True).stdout


def output_in_container(folder: Path, design: Design, unit: str, *entrypoint: str) -> str:
    """Run the container's init as podman would, without the part that waits for the container's other processes."""
    argv = start_command(design, unit)
    init = file(design, "app@a", INIT_PROGRAM).partition("\n# Sets `top`")[0]
    arguments = [word.replace(INIT_BASH, "bash") for word in argv[argv.index("oci:/opt/holdfast/app/current") + 1 :]]
    variables = dict(word.split("=")[1:] for word in argv if word.startswith("--env="))
    return output_of(folder, ["bash", "-c", init, "init", "--", *entrypoint, *arguments], **variables)


@pytest.mark.parametrize(("line", "output"), LINES)
def test_a_line_means_the_same_everywhere(tmp_path: Path, line: str, output: str) -> None:
    command = f"command: {json.dumps(line)}"
    commands = f"{command}, workers: {{mail: {{{command}}}}}, schedule: {{tidy: {{at: daily, {command}}}}}"
    native, container = design_of(f"source: web, {commands}"), design_of(f"image: shop, {commands}")
    web, worker, job = (start_command(native, unit) for unit in UNITS)
    assert web[1:] == worker[1:] == job[3:]
    assert output_of(tmp_path, web[1:]) == output
    assert [output_in_container(tmp_path, container, unit, "env") for unit in UNITS] == [output] * 3


def test_an_entrypoint_gets_expanded_arguments(tmp_path: Path) -> None:
    design = design_of("image: shop, command: --port $PORT")
    assert output_in_container(tmp_path, design, "app", "printf", "[%s]", "a b") == "[a b][--port][8000]"


@pytest.mark.parametrize("line", ["gunicorn wsgi", "sh -c 'a && b $PORT'", 'bash -ec "serve $PORT"', "a --b=c 'd;e'"])
def test_a_command_without_shell_syntax_of_its_own_gets_no_shell(line: str) -> None:
    assert not needs_shell(line)


def test_a_line_from_a_procfile_has_no_finding() -> None:
    command = "command: 'python manage.py migrate && gunicorn wsgi -b 0.0.0.0:$PORT'"
    findings = weaknesses(design_of(f"source: web, {command}").spec)
    assert not [finding for finding in findings if finding.location.startswith("layers.app.command")]


@pytest.mark.parametrize("single", ["false", "true"])
def test_without_a_health_path_any_answer_is_enough(single: str) -> None:
    design = design_of(f"source: web, command: serve, health: tcp, single: {single}")
    probe = probes_of(design, Member("app", "a"))[0]

    def state(answer: dict[str, object]) -> State:
        holder = {"guard": "active", "host": "a", "here": True, "units": [], "jobs": {}, "health": answer}
        return reading_of(probe, holder if single == "true" else answer).state

    assert state({"status": 404, "headers": {}, "body": ""}) is State.OK
    assert state({"error": "the connection was reset"}) is State.DOWN
    assert "tcp-check connect linger" in file(design, "haproxy@a", "/etc/haproxy/haproxy.cfg")


def test_the_application_gets_its_own_scheme_and_holdfast_keeps_the_usual_one() -> None:
    design = design_of("source: web, command: serve, before_release: migrate, database_scheme: postgres")
    for name in ("app", "app-before-release"):
        assert set(
            re.findall(r'^DATABASE_\w*URL="(.*?)://', file(design, "app@a", f"/etc/holdfast/{name}.env"), re.M)
        ) == {"postgres"}
    assert 'DATABASE_URL="postgresql://' in file(design, "app@a", "/etc/holdfast/app-migrations.env")
