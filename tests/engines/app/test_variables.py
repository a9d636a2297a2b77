"""An application's variables reach the application unchanged, and no command that runs as root."""

import json
import os
import subprocess
import sys
from errno import ENOSYS, EPERM
from pathlib import Path
from typing import Any

import pytest

from holdfast.common.quoting import systemd_value
from holdfast.core.contract.parts import File
from holdfast.core.design.design import make_design
from holdfast.engines.app.service import oci_hook
from holdfast.engines.app.units import variables_program
from tests.support.cluster_files import build_spec, cluster_file

VARIABLES = {
    "KEY": 'a "b" $c `d` \\\n# é\r\nOTHER="e"\\',
    "EMPTY": "",
    "PATH": "/nowhere",
    "program": "x",
    "IFS": "e",
}
BACKGROUND = "workers: {idle: {command: idle}}, schedule: {tidy: {at: daily, command: tidy}}"


@pytest.fixture
def environment_file(tmp_path: Path) -> Path:
    path = tmp_path / "app.env"
    path.write_text("# A comment.\n" + "".join(f"{name}={systemd_value(text)}\n" for name, text in VARIABLES.items()))
    return path


@pytest.mark.parametrize("options", ["source: web, command: serve", "image: example.org/web:1"])
def test_no_unit_has_the_variables_in_its_own_environment(options: str) -> None:
    app = f"app: {{{options}, {BACKGROUND}, environment: {{MARKER: here}}}}"
    design = make_design(build_spec(cluster_file(f"edge: {{}}, {app}, database: {{}}", hosts="a")))
    parts = design.parts[design.members_of("app")[0]]
    units = [part.content for part in parts if isinstance(part, File) and part.path.endswith(".service")]
    assert sum("/etc/holdfast/app.env" in unit for unit in units) == 4
    assert not any("EnvironmentFile" in unit or "MARKER" in unit for unit in units)


def run_with_variables(environment_file: Path, *argv: str) -> subprocess.CompletedProcess[bytes]:
    script = environment_file.with_name("with-variables")
    script.write_text(variables_program().content)
    command = ("sh", "-c", 'exec sh "$@" 3< "$0"', environment_file, script, *argv)
    return subprocess.run(command, env={"PATH": os.defpath, "LISTEN_FDS": "1"}, capture_output=True, check=False)


def test_a_plain_application_gets_its_variables(environment_file: Path) -> None:
    entries = set(run_with_variables(environment_file, "env", "--null").stdout.decode().split("\0"))
    assert {f"{name}={text}" for name, text in VARIABLES.items()} <= entries
    assert "LISTEN_FDS=1" not in entries


def test_a_missing_program_is_named(environment_file: Path) -> None:
    done = run_with_variables(environment_file, "gunicron")
    assert (done.returncode, done.stderr) == (127, b"gunicron: no such program, or it is not executable\n")


def run_hook(environment_file: Path) -> Any:
    allowed = [{"names": names, "action": "SCMP_ACT_ALLOW"} for names in (["clone", "clone3", "read"], ["unshare"])]
    config = {
        "annotations": {"file": str(environment_file)},
        "process": {"env": ["PATH=/bin", "OF_IMAGE=a=b"]},
        "linux": {"seccomp": {"syscalls": allowed}},
    }
    argv = (sys.executable, "-I", oci_hook.__file__, "file")
    return json.loads(subprocess.check_output(argv, input=json.dumps(config), text=True))


def test_a_container_gets_its_variables_over_those_of_the_image(environment_file: Path) -> None:
    expected = ["OF_IMAGE=a=b", *(f"{name}={text}" for name, text in VARIABLES.items())]
    assert sorted(run_hook(environment_file)["process"]["env"]) == sorted(expected)


def test_a_container_may_clone_only_without_a_user_namespace(environment_file: Path) -> None:
    rules = run_hook(environment_file)["linux"]["seccomp"]["syscalls"]
    assert [(rule["names"], rule.get("args", [{}])[0].get("valueTwo"), rule.get("errnoRet")) for rule in rules] == [
        (["read"], None, None),
        (["clone", "unshare"], 0, None),
        (["clone", "unshare"], oci_hook.CLONE_NEWUSER, EPERM),
        (["clone3"], None, ENOSYS),
    ]
