"""The dead man's switch: undoes a fault when its time is up, even if the drill that injected it has died.

Runs as a standalone script in the fault's folder (`python3 switch.py FOLDER`), and imports nothing from Holdfast.
"""

import fcntl
import json
import os
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

# The files in a fault's folder: its state, the PID of the waiting switch, and the record that the switch fired.
ARMED_FILE = "armed.json"
PID_FILE = "pid"
FIRED_FILE = "fired.json"
COMMAND_TIMEOUT_S = 120.0
# The pause after each failed attempt; none is needed after the last. A command is retried because a service that it
# needs may still be recovering.
PAUSES_S = (0.5, 1.0, 2.0, 4.0, 0.0)


def main(folder: Path) -> None:
    """Wait until the fault's time is up, then undo it unless it has been undone already."""
    state = json.loads((folder / ARMED_FILE).read_text())
    write_atomically(folder / PID_FILE, str(os.getpid()))
    time.sleep(state["undo_after_s"])
    with lock_fault(folder):
        if (folder / ARMED_FILE).exists():
            failures = run_undo_commands(state["heal"])
            write_atomically(folder / FIRED_FILE, json.dumps({"at": time.time(), "complaints": failures}))


@contextmanager
def lock_fault(folder: Path) -> Iterator[None]:
    """Lock a fault, so that the switch and the drill cannot undo it at the same time.

    Nothing is locked if the fault's folder is gone.
    """
    try:
        file = (folder / "lock").open("a")
    except FileNotFoundError:
        yield
        return
    with file:
        fcntl.flock(file, fcntl.LOCK_EX)
        yield


def run_undo_commands(commands: list[list[str]]) -> list[str]:
    """Run commands in order, with retries; return the error messages of those that never succeeded."""
    return [failure for argv in commands if (failure := run_with_retries(argv))]


def run_with_retries(argv: list[str]) -> str:
    """Run a command, retrying a few times; return its last error message, or "" once it succeeds."""
    failure = ""
    for pause_s in PAUSES_S:
        if not (failure := try_command(argv)):
            return ""
        time.sleep(pause_s)
    return failure


def try_command(argv: list[str]) -> str:
    """Run a command; return an error message, or "" on success."""
    try:
        result = subprocess.run(argv, stdin=subprocess.DEVNULL, capture_output=True, timeout=COMMAND_TIMEOUT_S)
    except subprocess.TimeoutExpired:
        return f"{' '.join(argv[:4])}: timed out after {COMMAND_TIMEOUT_S:g} s"
    except OSError as error:
        return f"{argv[0]}: {error.strerror}"
    if result.returncode == 0:
        return ""
    last_lines = (result.stderr or result.stdout).decode(errors="replace").strip().splitlines()[-3:]
    message = f"{' '.join(argv[:4])}: exit code {result.returncode}"
    return f"{message}: {' / '.join(last_lines)}" if last_lines else message


def write_atomically(path: Path, text: str) -> None:
    """Write a file atomically."""
    temp_path = path.with_suffix(".new")
    temp_path.write_text(text)
    temp_path.replace(path)


def read_optional_json(path: Path) -> Any:
    """Return the content of a JSON file, or None if the file does not exist."""
    try:
        return json.loads(path.read_text())
    except FileNotFoundError:
        return None


if __name__ == "__main__":
    main(Path(sys.argv[1]))
