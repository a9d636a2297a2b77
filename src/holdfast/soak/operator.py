"""The operator of a soak test, who gives the commands of a person, each in a process that can be killed."""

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

from holdfast.design.cluster_status import HEALTHY, UNSAFE
from holdfast.design.design import make_design
from holdfast.design.lab_copy import HEADING
from holdfast.design.load import load
from holdfast.host.waiting import polls
from holdfast.lab.lab import Lab
from holdfast.model.errors import Exit
from holdfast.model.spec import Spec
from holdfast.runner.state import KEY_VARIABLE
from holdfast.soak.cluster_file import Document
from holdfast.soak.errors import SoakError, UnsafeError

# These only end a wait for what will never come. A soak test judges no speed.
COMMAND_TIMEOUT_S, HEALTHY_TIMEOUT_S = 1800.0, 300.0
# The lock of a command that was killed ends after 30 s of silence.
LOCK_TIMEOUT_S = 90.0
Done = subprocess.CompletedProcess[str]


@dataclass(frozen=True, slots=True)
class Operator:
    """``log``: gets every command and what it said. ``lab``: returns the machines of the file as it is now."""

    file: Path
    log: Path
    lab: Callable[[], Lab]

    @property
    def spec(self) -> Spec:
        """The cluster file as it is now."""
        return load(self.file)

    @property
    def hosts(self) -> list[str]:
        """The names of its hosts."""
        return [each.name for each in self.spec.hosts]

    @property
    def newer(self) -> Path:
        """A package in this folder is used instead of the installed Holdfast."""
        return self.log.parent / "newer"

    @property
    def last_output(self) -> str:
        """The last command, and what it said."""
        return self.log.read_text().rpartition(" $ holdfast ")[2]

    def edit(self, change: Callable[[Document], Document]) -> None:
        """Change the cluster file."""
        yaml = YAML(typ="safe", pure=True)
        document = change(yaml.load(self.file))
        with self.file.open("w") as file:
            file.write(HEADING)
            yaml.dump(document, file)

    @contextmanager
    def started(self, *words: str, env: Mapping[str, str] | None = None) -> Iterator["subprocess.Popen[bytes]"]:
        """Give a command, and kill it when the block ends."""
        variables = _environment() | dict(env or {})
        with self.log.open("a") as log:
            print(f"\n{time.strftime('%T', time.gmtime())} $ holdfast {' '.join(words)}", file=log, flush=True)
            argv = self._argv(*words)
            with subprocess.Popen(argv, stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=variables) as process:
                try:
                    yield process
                finally:
                    process.kill()

    def run(self, *words: str, env: Mapping[str, str] | None = None) -> None:
        """Give a command. Raises SoakError unless it succeeds."""
        for _ in polls(LOCK_TIMEOUT_S, 5.0):
            with self.started(*words, env=env) as process:
                code = ends_within(process, COMMAND_TIMEOUT_S)
            if code != Exit.LOCKED:
                break
        if code != Exit.OK:
            raise self.failure(words, code)

    def failure(self, words: tuple[str, ...], code: int | None) -> SoakError:
        """Return the error for the last command, with the end of what it said."""
        how = "did not end" if code is None else f"ended with exit code {code}"
        return SoakError("\n".join((f"holdfast {' '.join(words)} {how}:", *self.last_output.splitlines()[1:][-15:])))

    def ask(self, *words: str) -> Done:
        """Give a command that changes nothing, and return how it ended. Raises SoakError if it does not."""
        return _captured(self._argv(*words))

    def shell(self, host: str, script: str, *words: str) -> str:
        """Run a script in a machine, without SSH, and return its output. Raises SoakError."""
        done = _captured(self.lab().shell_argv(host, ("sh", "-ec", script, "sh", *words)))
        if done.returncode:
            raise SoakError(f"a script of the soak test failed on {host}: {done.stderr.strip()}")
        return done.stdout

    def status(self) -> Any:
        """Return ``holdfast status`` as JSON data. Raises SoakError."""
        done = self.ask("status", "-o", "json")
        if not done.stdout:
            raise SoakError(f"holdfast status failed: {done.stderr.strip()}")
        return json.loads(done.stdout)

    def complaints(self, timeout_s: float = HEALTHY_TIMEOUT_S) -> list[str]:
        """Wait until the cluster is healthy; return what is still wrong. Raises UnsafeError."""
        for _ in polls(timeout_s, 3.0):
            done = self.ask("status", "-o", "json")
            status = json.loads(done.stdout or "{}")
            if status.get("health") == HEALTHY:
                return []
            if status.get("health") == UNSAFE:
                raise UnsafeError("; ".join(status["violations"]))
        return [*_ailments(status)] or [done.stderr]

    def leaders(self, layer: str) -> list[str]:
        """Return the hosts that lead a layer."""
        design = make_design(self.spec)
        engine, members = design.serving(layer), self.status()["members"]
        roles = design.components[engine].leading.roles
        return [each["host"] for each in members if each["component"] == engine and each["role"] in roles]

    def _argv(self, *words: str) -> list[str]:
        path = os.pathsep.join((str(self.newer), *sys.path))
        return ["env", f"PYTHONPATH={path}", sys.executable, "-m", "holdfast", *words, "--file", str(self.file)]


def ends_within(process: "subprocess.Popen[bytes]", timeout_s: float) -> int | None:
    """Return the exit code of a process; None if it still runs after so long."""
    try:
        return process.wait(timeout_s)
    except subprocess.TimeoutExpired:
        return None


def _environment() -> dict[str, str]:
    # A recovery key in the environment would be that of production.
    return {name: text for name, text in os.environ.items() if name != KEY_VARIABLE}


def _captured(argv: list[str]) -> Done:
    try:
        return subprocess.run(
            argv, input="", capture_output=True, text=True, timeout=COMMAND_TIMEOUT_S, env=_environment(), check=False
        )
    except subprocess.TimeoutExpired as error:
        raise SoakError(str(error)) from None


def _ailments(status: Mapping[str, Any]) -> Iterator[str]:
    for each in status.get("members", ()):
        if each["state"] not in ("ok", "unavailable") or each["warning"]:
            yield f"{each['name']} is {each['state']}: {'; '.join(filter(None, (each['reason'], each['warning'])))}"
