"""Record each run of a command in an append-only folder, ``.holdfast/runs/<time>-<verb>-<digest>/``.

The *verb* is the first word of the command, and the *digest* is the hash of the design that the command used.
"""

import getpass
import json
import os
import socket
from asyncio import CancelledError
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import UTC, datetime
from hashlib import sha256
from pathlib import Path
from typing import Any

from holdfast.common.event import Event
from holdfast.host import files, records
from holdfast.host.files import naming
from holdfast.state.vault import FOLDER, LAB_KEY_FILE, make_private_folder

# The digests of the cluster file's options, written by each run that has brought the servers to its design.
OPTIONS_FILE = "options.json"
# The files in a run's folder. The list of past runs is built from the SUMMARY_FILES alone.
SUMMARY_FILES, DETAIL_FILES = ("run.json", "result.json"), ("plan.json", "journal.jsonl", OPTIONS_FILE)
# The key of `release_log.py` in run.json.
RELEASES_KEY = "releases"
# The file that holds the measurements of a run, by verb.
RESULT_FILES = {
    "audit": "audit.json",
    "drill": "proof.json",
    "import": "import.json",
    "load": "capacity.json",
    "prove": "proof.json",
}


@dataclass(frozen=True, slots=True)
class RunSummary:
    """The stored summary of one run. The field names are also the keys in ``--format json``.

    - ``begun``, ``ended``: the start and end time, in ISO 8601.
    - ``result``: the outcome; "" while the run is in progress, or if it was killed.
    - ``id``: a short name for the run, the same on every computer.
    - ``by``: the operator.
    - ``command``: the verb with its arguments.
    - ``lab``: whether the hosts were lab machines; None in runs recorded by older versions of Holdfast.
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


def get_operator_name() -> str:
    """Return the operator's name. CI jobs set HOLDFAST_OPERATOR, as their user and host names are meaningless."""
    return os.environ.get("HOLDFAST_OPERATOR") or f"{getpass.getuser()} on {socket.gethostname()}"


class Run:
    """The folder of one run, which holds its events and its result."""

    def __init__(self, cluster_file: Path, command: str, digest: str, releases: Sequence[object] = ()) -> None:
        started_at, verb = datetime.now(UTC), command.partition(" ")[0]
        timestamp = f"{started_at:%Y%m%dT%H%M%S}.{started_at.microsecond // 1000:03}Z"
        folder_name = f"{timestamp}-{verb}-{digest[:12]}"
        self.folder = runs_folder(cluster_file) / folder_name
        make_private_folder(self.folder)
        is_lab = (cluster_file.resolve().parent / FOLDER / LAB_KEY_FILE).exists()
        details = {"verb": verb, "command": command, "digest": digest, "lab": is_lab}
        if releases:
            details[RELEASES_KEY] = records.dump(releases)
        self.write(
            "run.json", {"begun": started_at.isoformat(timespec="milliseconds"), "by": get_operator_name()} | details
        )

    def append_event(self, event: Event) -> None:
        """Append an event to ``journal.jsonl``."""
        data = {"at": datetime.now(UTC).isoformat(timespec="milliseconds"), "text": event.text}
        with naming(self.folder), (self.folder / "journal.jsonl").open("a") as file:
            file.write(json.dumps(data) + "\n")

    def write(self, name: str, data: Any) -> None:
        """Write a JSON file into the folder."""
        self.write_text(name, json.dumps(data, indent=1, sort_keys=True) + "\n")

    def write_text(self, name: str, text: str) -> None:
        """Write a file into the folder."""
        files.replace(self.folder.resolve() / name, text)

    def end(self, result: str) -> None:
        """Flush the events to disk, then write the run's result."""
        with naming(self.folder), (self.folder / "journal.jsonl").open("a") as file:
            os.fsync(file.fileno())
        self.write("result.json", {"ended": datetime.now(UTC).isoformat(timespec="milliseconds"), "result": result})


@contextmanager
def record_run(cluster_file: Path, command: str, digest: str, releases: Sequence[object] = ()) -> Iterator[Run]:
    """Create a run's folder, and record the block's outcome: done, interrupted, or failed with the reason."""
    run = Run(cluster_file, command, digest, releases)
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
    summaries = []
    for run_dir in sorted(runs_folder(cluster_file).glob("*-*-*")):
        start_record, end_record = read_json(run_dir / "run.json"), read_json(run_dir / "result.json")
        if start_record:
            short_id = sha256(run_dir.name.encode()).hexdigest()[:6]
            fields = {name: start_record.get(name, "") for name in ("begun", "verb", "digest", "by", "command")}
            fields |= {name: end_record.get(name, "") for name in ("result", "ended")}
            summaries.append(RunSummary(str(run_dir), id=short_id, lab=start_record.get("lab"), **fields))
    return tuple(summaries)


def read_applied_options(cluster_file: Path) -> dict[str, str]:
    """Return the content of the latest `OPTIONS_FILE`; {} if there is none."""
    paths = list(runs_folder(cluster_file).glob(f"*/{OPTIONS_FILE}"))
    return read_json(max(paths)) if paths else {}


def read_applied_name(cluster_file: Path) -> str:
    """Return the cluster's name as of the latest `OPTIONS_FILE`; "" if it is unknown."""
    paths = list(runs_folder(cluster_file).glob(f"*/{OPTIONS_FILE}"))
    return str(read_json(max(paths).with_name("plan.json")).get("cluster", "")) if paths else ""


def read_json(path: Path) -> dict[str, Any]:
    """Return the content of a run's JSON file, or {} if the file is missing or was only partly written."""
    try:
        return dict(json.loads(path.read_text()))
    except (OSError, ValueError, TypeError):
        return {}
