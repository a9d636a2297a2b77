"""Read the results of earlier runs, and use them to estimate the duration of an application's import."""

from collections.abc import Iterable, Iterator
from dataclasses import replace
from pathlib import Path

from holdfast.design.planning.answers import Answers
from holdfast.moving.plan import Move, Rehearsal, Transfer
from holdfast.moving.uploads import Size
from holdfast.runner.runs import RESULT_FILES, past_runs, read_json
from holdfast.views.description.subject import RunRecord

# A rehearsal is an earlier import. Its timing is used only if its size was at least this share of the expected size.
# The share is low because even a full dump is far smaller than its database: it is compressed and has no indexes.
MIN_REHEARSAL_SHARE = 0.02
UNKNOWN_SIZE = Size()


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
