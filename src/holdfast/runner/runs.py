"""Runs: an append-only folder for everything that was done, ``.holdfast/runs/<time>-<verb>-<digest>/``."""

import getpass
import json
import os
import socket
from asyncio import CancelledError
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import UTC, datetime
from hashlib import sha256
from pathlib import Path
from typing import Any

from holdfast.host import files
from holdfast.model.event import Event
from holdfast.runner.vault import FOLDER, LAB_KEY_FILE, private_folder

# What the history lists of a run, and what else every run has; drills add reports.
SUMMARY_FILES, DETAIL_FILES = ("run.json", "result.json"), ("plan.json", "journal.jsonl")
# Where a verb keeps what it has measured.
RESULTS = {
    "audit": "audit.json",
    "drill": "proof.json",
    "import": "import.json",
    "load": "capacity.json",
    "prove": "proof.json",
}


@dataclass(frozen=True, slots=True)
class RunSummary:
    """One run as it is kept: when, what, of which design, how it ended ("" while it runs or when it was cut off).

    ``id``: its short name, the same on every computer. ``by``: the operator. ``command``: the verb with its words.
    ``lab``: whether the hosts were lab machines; None for a run of a version that did not record it.
    """

    folder: str
    begun: str
    verb: str
    digest: str
    result: str
    id: str = ""
    by: str = ""
    command: str = ""
    ended: str = ""
    lab: bool | None = None


def operator() -> str:
    """Return who is at work. A CI job says so in HOLDFAST_OPERATOR: its user and machine mean nothing to anybody."""
    return os.environ.get("HOLDFAST_OPERATOR") or f"{getpass.getuser()} on {socket.gethostname()}"


class Run:
    """The journal of one run: events as JSON lines, then how it ended."""

    def __init__(self, cluster_file: Path, command: str, digest: str) -> None:
        begun, verb = datetime.now(UTC), command.partition(" ")[0]
        base = f"{begun:%Y%m%dT%H%M%S.%f}"[:-3] + f"Z-{verb}-{digest[:12]}"
        self.folder = runs_folder(cluster_file) / base
        private_folder(self.folder)
        lab = (cluster_file.resolve().parent / FOLDER / LAB_KEY_FILE).exists()
        what = {"verb": verb, "command": command, "digest": digest, "lab": lab}
        self.write("run.json", {"begun": begun.isoformat(timespec="milliseconds"), "by": operator()} | what)

    def note(self, event: Event) -> None:
        """Append an event to the journal."""
        data = {"at": datetime.now(UTC).isoformat(timespec="milliseconds"), "text": event.text} | dict(event.facts)
        with (self.folder / "journal.jsonl").open("a") as file:
            file.write(json.dumps(data) + "\n")

    def write(self, name: str, data: Any) -> None:
        """Write a JSON file into the folder."""
        self.write_text(name, json.dumps(data, indent=1, sort_keys=True) + "\n")

    def write_text(self, name: str, text: str) -> None:
        """Write a file into the folder."""
        files.replace(self.folder.resolve() / name, text)

    def end(self, result: str) -> None:
        """Write how the run ended, in words; the journal is on the disk before."""
        with (self.folder / "journal.jsonl").open("a") as file:
            os.fsync(file.fileno())
        self.write("result.json", {"ended": datetime.now(UTC).isoformat(timespec="milliseconds"), "result": result})


@contextmanager
def recorded(cluster_file: Path, command: str, digest: str) -> Iterator[Run]:
    """Open the folder of a run; when the block ends, write how: done, interrupted, or failed and why."""
    run = Run(cluster_file, command, digest)
    try:
        yield run
    except (KeyboardInterrupt, CancelledError):
        run.end("interrupted")
        raise
    except BaseException as error:
        run.end(f"failed: {error}")
        raise
    run.end("done")


def runs_folder(cluster_file: Path) -> Path:
    """Return the folder of all runs of a cluster file."""
    return cluster_file.resolve().parent / FOLDER / "runs"


def past_runs(cluster_file: Path) -> tuple[RunSummary, ...]:
    """Return all runs, oldest first."""
    return tuple(_past_runs(runs_folder(cluster_file)))


def _past_runs(folder: Path) -> Iterator[RunSummary]:
    for each in sorted(folder.glob("*-*-*")) if folder.is_dir() else ():
        data, end = read_json(each / "run.json"), read_json(each / "result.json")
        if data:
            short = sha256(each.name.encode()).hexdigest()[:6]
            told = {name: data.get(name, "") for name in ("begun", "verb", "digest", "by", "command")}
            told |= {name: end.get(name, "") for name in ("result", "ended")}
            yield RunSummary(str(each), id=short, lab=data.get("lab"), **told)


def read_json(path: Path) -> dict[str, Any]:
    """Return what a file of a run holds; nothing when it is missing, or was cut off while it was written."""
    try:
        found: dict[str, Any] = json.loads(path.read_text())
    except (OSError, ValueError):
        return {}
    return found
