"""What earlier runs in this folder have measured."""

from collections.abc import Iterable, Iterator
from pathlib import Path

from holdfast.design.planning.answers import Answers
from holdfast.moving.plan import Move, Rehearsal, Transfer
from holdfast.runner.runs import RESULTS, past_runs, read_json
from holdfast.views.description.subject import Record

# Dumps are compressed and have no indexes. One that is smaller than this share of the data was only a sample.
SAMPLE = 0.02


def records(file: Path) -> Iterator[Record]:
    """Yield every run with its results, oldest first."""
    for run in past_runs(file):
        yield Record(run, read_json(Path(run.folder) / RESULTS[run.verb]) if run.verb in RESULTS else {})


def move_of(
    application: str, past: Iterable[Record], answers: Answers | None, sizes: tuple[int, int] = (0, 0)
) -> Move:
    """Return the move of an application. ``sizes``: the bytes of a dump and of uploads at hand, 0 for none."""
    imports = [
        each
        for each in past
        if each.run.verb == "import" and not each.run.lab and each.results.get("application") == application
    ]
    data_gb, uploads_gb = (answers.data_gb, answers.uploads_gb * answers.on_disk) if answers else (0, 0)
    return Move(_transfer(imports, "dump", sizes[0], data_gb), _transfer(imports, "files", sizes[1], uploads_gb))


def _transfer(imports: Iterable[Record], part: str, at_hand_bytes: int, answered_gb: float) -> Transfer:
    expected_bytes = at_hand_bytes or answered_gb * 1e9
    timed = (Rehearsal(each.day, **each.results[part]) for each in imports if part in each.results)
    whole = [each for each in timed if each.size_bytes >= SAMPLE * expected_bytes]
    if not whole:
        return Transfer(expected_bytes)
    # The size of a database says little about the size of its dump; uploads are as large as they are.
    size_bytes = at_hand_bytes if part == "dump" else expected_bytes
    return Transfer(size_bytes or whole[-1].size_bytes, whole[-1])
