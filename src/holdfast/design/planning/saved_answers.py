"""The answers and prices that are kept beside a cluster file."""

from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import TypeVar

from holdfast.design.errors import SpecError
from holdfast.design.load import STDIN, cluster_text
from holdfast.design.planning.answers import Answers
from holdfast.design.planning.prices import Prices, read_prices
from holdfast.design.planning.questions import read_answers
from holdfast.model.errors import UsageError

T = TypeVar("T")

ANSWERS_FILE, PRICES_FILE = "answers.yaml", "prices.yaml"


def load_answers(file: Path, named: Path | None = None) -> Answers | None:
    """Return the answers in ``named``, else those beside a cluster file, else None. Raises KnownError."""
    path = named or file.parent / ANSWERS_FILE
    if path == STDIN or path.exists():
        return _read(path, read_answers)
    if named:
        raise UsageError(f"{named}: no such file")
    return None


def load_prices(file: Path) -> Prices:
    """Return the prices beside a cluster file, else the usual ones. Raises SpecError."""
    path = file.parent / PRICES_FILE
    return _read(path, read_prices) if path.exists() else read_prices()


def _read(path: Path, reader: Callable[[str, str], T]) -> T:
    try:
        return reader(cluster_text(path), str(path))
    except SpecError as error:
        problems = (
            replace(it, message=it.message.replace("cluster file", "file of this kind")) for it in error.problems
        )
        raise SpecError(problems) from None
