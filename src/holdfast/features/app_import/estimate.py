"""Estimate how long it takes to move an existing site into the cluster, from the results of earlier runs."""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace
from pathlib import Path

from holdfast.features.app_import.uploads import Size
from holdfast.features.design_document.subject import RunRecord
from holdfast.features.init.planning.answers import Answers
from holdfast.state.history import RESULT_FILES, past_runs, read_json

# The assumed upload rate, for an operator whose internet connection has 50 Mbit/s.
LINK_BYTES_PER_S = 5e6
# This rate was measured; see "Real data sizes" in docs/measured.md. The rate for dumps is defined by each engine.
FILES_PER_S = 300.0
# The assumed time to export the data on the old server and download them, as a fraction of the time to import them.
# An export is faster, because it builds no indexes and waits for no replica.
FETCH_TIME_FRACTION = 0.5
# Time to check the new site, and to wait for DNS records with a TTL of five minutes.
SWITCH_S = 900.0
# A rehearsal is an earlier import. Its timing is used only if its size was at least this share of the expected size.
# The share is low because even a full dump is far smaller than its database: it is compressed and has no indexes.
MIN_REHEARSAL_SHARE = 0.02
UNKNOWN_SIZE = Size()


@dataclass(frozen=True, slots=True)
class Rehearsal:
    """A completed import of a dump or of uploads on real servers."""

    day: str
    size_bytes: int
    took_s: float


@dataclass(frozen=True, slots=True)
class Transfer:
    """The transfer of the database or of the uploads. ``size_bytes`` and ``file_count`` are 0 if unknown."""

    size_bytes: float = 0
    rehearsal: Rehearsal | None = None
    file_count: int = 0
    bytes_per_s: float = LINK_BYTES_PER_S

    @property
    def import_s(self) -> float:
        """The estimated duration of the import; 0 without a size or a rehearsal."""
        if self.rehearsal:
            size_ratio = self.size_bytes / max(self.rehearsal.size_bytes, 1)
            return self.rehearsal.took_s * max(1.0, size_ratio)
        return self.size_bytes / self.bytes_per_s + self.file_count / FILES_PER_S


@dataclass(frozen=True, slots=True)
class Move:
    """The data that moves with one application."""

    dump: Transfer = Transfer()
    files: Transfer = Transfer()


def estimate_outage_s(*transfers: Transfer) -> float:
    """Return how long the site is closed if these transfers run during the outage."""
    return SWITCH_S + (1 + FETCH_TIME_FRACTION) * sum(transfer.import_s for transfer in transfers)


def read_run_records(file: Path) -> Iterator[RunRecord]:
    """Yield every run with its results, oldest first."""
    for run in past_runs(file):
        yield RunRecord(run, read_json(Path(run.folder) / RESULT_FILES[run.verb]) if run.verb in RESULT_FILES else {})


def estimate_move(
    application: str,
    run_records: Iterable[RunRecord],
    answers: Answers | None,
    dump_bytes: int = 0,
    uploads: Size = UNKNOWN_SIZE,
) -> Move:
    """Estimate the duration of an application's import, using the timings of earlier imports if there are any.

    ``dump_bytes`` and ``uploads`` are the actual sizes. If they are 0, the sizes come from ``answers``, the user's
    answers to ``holdfast init``.
    """
    imports = [
        record
        for record in run_records
        if record.run.verb == "import" and not record.run.lab and record.results.get("application") == application
    ]
    data_gb = answers.data_gb if answers else 0
    uploads_gb = answers.uploads_gb * answers.uploads_share_on_disk if answers else 0
    return Move(
        _estimate_transfer(imports, "dump", dump_bytes, data_gb),
        replace(_estimate_transfer(imports, "files", uploads.size_bytes, uploads_gb), file_count=uploads.file_count),
    )


def _estimate_transfer(imports: Iterable[RunRecord], part: str, actual_bytes: int, estimated_gb: float) -> Transfer:
    """Estimate the transfer of ``part``, which is "dump" or "files"."""
    expected_bytes = actual_bytes or estimated_gb * 1e9
    rehearsals = (Rehearsal(record.day, **record.results[part]) for record in imports if part in record.results)
    full_rehearsals = [
        rehearsal for rehearsal in rehearsals if rehearsal.size_bytes >= MIN_REHEARSAL_SHARE * expected_bytes
    ]
    if not full_rehearsals:
        return Transfer(expected_bytes)
    # The size that the user gave for a database does not predict the size of its dump. So unless the dump's actual
    # size is known, the rehearsal's size is used. For uploads, the user's figure is good enough.
    size_bytes = actual_bytes if part == "dump" else expected_bytes
    return Transfer(size_bytes or full_rehearsals[-1].size_bytes, full_rehearsals[-1])
