"""The log of releases. Each record is part of the run that rolled the release out, and travels with the history."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import zip_longest
from pathlib import Path
from typing import Literal

from holdfast.config.load import source_folder
from holdfast.config.spec import Source
from holdfast.host import records
from holdfast.state.git import Commit, read_commit
from holdfast.state.history import RELEASES_KEY, RunSummary, past_runs, read_json


@dataclass(frozen=True, slots=True)
class ReleaseRecord:
    """An attempt to put a release live.

    - ``action``: "undo" is the automatic return after a failed release or rollback.
    - ``old_code_failure``: how the previous release failed after this one's migration.
    """

    application: str
    name: str
    action: Literal["release", "rollback", "undo"]
    commit: Commit | None = None
    old_code_failure: str = ""


@dataclass(frozen=True, slots=True)
class LoggedRelease:
    """A release or rollback, with its run and its outcome."""

    record: ReleaseRecord
    run: RunSummary
    outcome: str


def record_of_source(file: Path, source: Source) -> ReleaseRecord:
    """Return the record for releasing a source of the cluster file ``file``, with the commit that it is at now."""
    return ReleaseRecord(source.name, source.digest, "release", read_commit(source_folder(file, source)))


def read_release_log(file: Path, application: str) -> list[LoggedRelease]:
    """Return an application's releases and rollbacks, oldest first. An undo appears only in the outcome."""
    attempts = list(_read_attempts(file, application))
    log = []
    for (run, record), following in zip_longest(attempts, attempts[1:]):
        if record.action != "undo":
            is_undone = following and following[1].action == "undo" and following[0].result == "done"
            log.append(LoggedRelease(record, run, _describe_outcome(run, record, bool(is_undone))))
    return log


def find_commit(log: Sequence[LoggedRelease], name: str) -> Commit | None:
    """Return the commit from which a release was last made, if that is known."""
    return next((entry.record.commit for entry in reversed(log) if entry.record.name == name), None)


def record_old_code_failure(file: Path, application: str, text: str) -> None:
    """Add a finding to an application's latest release; see `ReleaseRecord`."""
    latest = read_release_log(file, application)[-1]
    amended = replace(latest.record, old_code_failure=text)
    run_records = [amended if record == latest.record else record for record in _records_of(latest.run)]
    path = Path(latest.run.folder, "run.json")
    records.write(path.resolve(), read_json(path) | {RELEASES_KEY: run_records})


def _read_attempts(file: Path, application: str) -> Iterator[tuple[RunSummary, ReleaseRecord]]:
    for run in past_runs(file):
        yield from ((run, record) for record in _records_of(run) if record.application == application)


def _records_of(run: RunSummary) -> tuple[ReleaseRecord, ...]:
    return records.load(tuple[ReleaseRecord, ...], read_json(Path(run.folder, "run.json")).get(RELEASES_KEY, []))


def _describe_outcome(run: RunSummary, record: ReleaseRecord, is_undone: bool) -> str:
    result = run.result.partition("\n")[0]
    if is_undone:
        return f"rolled back: {result.removeprefix('failed: ')}"
    if result == "done":
        return "released" if record.action == "release" else "restored by a rollback"
    return result or "still running, or interrupted"
