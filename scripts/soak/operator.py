"""The simulated operator of a soak test. It runs Holdfast's commands, each in a process that can be killed."""

import json
import os
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from ruamel.yaml import YAML

from holdfast.common.errors import Exit
from holdfast.config.load import load
from holdfast.config.spec import LAB_COPY_HEADING, Spec
from holdfast.core.design.design import make_design
from holdfast.core.status.judgement import HEALTHY, UNSAFE
from holdfast.host.waiting import polls
from holdfast.state.copies import KEY_VARIABLE
from holdfast.testing.lab.lab import Lab
from scripts.soak.cluster_file import Document
from scripts.soak.errors import SoakError, UnsafeError

# These limits only catch hangs: a soak test does not judge speed.
COMMAND_TIMEOUT_S, HEALTHY_TIMEOUT_S = 1800.0, 300.0
# The lock of a killed command expires after 30 s without a heartbeat.
LOCK_TIMEOUT_S = 90.0
CommandResult = subprocess.CompletedProcess[str]


@dataclass(frozen=True, slots=True)
class Operator:
    """Runs commands on the cluster ``file`` and appends their output to ``log``. ``lab`` returns the current lab."""

    file: Path
    log: Path
    lab: Callable[[], Lab]

    @property
    def spec(self) -> Spec:
        """The current contents of the cluster file."""
        return load(self.file)

    @property
    def hosts(self) -> list[str]:
        """The names of the hosts in the cluster file."""
        return [host.name for host in self.spec.hosts]

    @property
    def newer(self) -> Path:
        """The folder for an upgraded Holdfast package, which takes precedence over the installed one."""
        return self.log.parent / "newer"

    @property
    def last_output(self) -> str:
        """The last command line and its output."""
        return self.log.read_text().rpartition(" $ holdfast ")[2]

    def edit(self, change: Callable[[Document], Document]) -> None:
        """Change the cluster file."""
        yaml = YAML(typ="safe", pure=True)
        document = change(yaml.load(self.file))
        with self.file.open("w") as file:
            file.write(LAB_COPY_HEADING)
            yaml.dump(document, file)

    @contextmanager
    def started(self, *args: str, env: Mapping[str, str] | None = None) -> Iterator["subprocess.Popen[bytes]"]:
        """Start a command, and kill it when the block ends."""
        environment = _environment() | dict(env or {})
        with self.log.open("a") as log:
            print(f"\n{time.strftime('%T', time.gmtime())} $ holdfast {' '.join(args)}", file=log, flush=True)
            argv = self._argv(*args)
            with subprocess.Popen(argv, stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=environment) as process:
                try:
                    yield process
                finally:
                    process.kill()

    def run(self, *args: str, env: Mapping[str, str] | None = None) -> None:
        """Run a command, retrying while the cluster is locked. Raises SoakError unless it succeeds."""
        for _ in polls(LOCK_TIMEOUT_S, 5.0):
            with self.started(*args, env=env) as process:
                exit_code = wait_for_exit(process, COMMAND_TIMEOUT_S)
            if exit_code != Exit.LOCKED:
                break
        if exit_code != Exit.OK:
            raise self.failure(args, exit_code)

    def failure(self, args: tuple[str, ...], exit_code: int | None) -> SoakError:
        """Return the error for the last command, with the end of its output. ``exit_code`` is None for a timeout."""
        outcome = "did not end" if exit_code is None else f"ended with exit code {exit_code}"
        return SoakError(
            "\n".join((f"holdfast {' '.join(args)} {outcome}:", *self.last_output.splitlines()[1:][-15:]))
        )

    def ask(self, *args: str) -> CommandResult:
        """Run a read-only command and return its result. Raises SoakError on timeout."""
        return _run_captured(self._argv(*args))

    def shell(self, host: str, script: str, *args: str) -> str:
        """Run a script in a machine, without SSH, and return its output. Raises SoakError."""
        result = _run_captured(self.lab().shell_argv(host, ("sh", "-ec", script, "sh", *args)))
        if result.returncode:
            raise SoakError(f"a script of the soak test failed on {host}: {result.stderr.strip()}")
        return result.stdout

    def status(self) -> Any:
        """Return ``holdfast status`` as JSON data. Raises SoakError."""
        result = self.ask("status", "-o", "json")
        if not result.stdout:
            raise SoakError(f"holdfast status failed: {result.stderr.strip()}")
        return json.loads(result.stdout)

    def complaints(self, timeout_s: float = HEALTHY_TIMEOUT_S) -> list[str]:
        """Wait until the cluster is healthy; on timeout, return the remaining problems. Raises UnsafeError."""
        for _ in polls(timeout_s, 3.0):
            result = self.ask("status", "-o", "json")
            status = json.loads(result.stdout or "{}")
            if status.get("health") == HEALTHY:
                return []
            if status.get("health") == UNSAFE:
                raise UnsafeError("; ".join(status["violations"]))
        return [*_member_problems(status)] or [result.stderr]

    def leaders(self, layer: str) -> list[str]:
        """Return the hosts that lead a layer."""
        design = make_design(self.spec)
        engine, members = design.member_name_for(layer), self.status()["members"]
        roles = design.components[engine].leading.roles
        return [member["host"] for member in members if member["component"] == engine and member["role"] in roles]

    def _argv(self, *args: str) -> list[str]:
        path = os.pathsep.join((str(self.newer), *sys.path))
        return ["env", f"PYTHONPATH={path}", sys.executable, "-m", "holdfast", *args, "--file", str(self.file)]


def wait_for_exit(process: "subprocess.Popen[bytes]", timeout_s: float) -> int | None:
    """Return the exit code of a process, or None if it is still running after ``timeout_s``."""
    try:
        return process.wait(timeout_s)
    except subprocess.TimeoutExpired:
        return None


def _environment() -> dict[str, str]:
    # A recovery key in the environment would be that of production.
    return {name: value for name, value in os.environ.items() if name != KEY_VARIABLE}


def _run_captured(argv: list[str]) -> CommandResult:
    try:
        return subprocess.run(
            argv, input="", capture_output=True, text=True, timeout=COMMAND_TIMEOUT_S, env=_environment(), check=False
        )
    except subprocess.TimeoutExpired as error:
        raise SoakError(str(error)) from None


def _member_problems(status: Mapping[str, Any]) -> Iterator[str]:
    for member in status.get("members", ()):
        if member["state"] not in ("ok", "unavailable") or member["warning"]:
            yield (
                f"{member['name']} is {member['state']}: "
                f"{'; '.join(filter(None, (member['reason'], member['warning'])))}"
            )
