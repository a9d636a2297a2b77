"""The answers and prices that are kept beside a cluster file."""

from dataclasses import replace
from pathlib import Path

from holdfast.design.errors import SpecError
from holdfast.design.load import STDIN, cluster_text
from holdfast.design.planning.answers import Answers
from holdfast.design.planning.prices import Prices, read_prices
from holdfast.design.planning.questions import read_answers
from holdfast.model.errors import UsageError

ANSWERS_FILE, PRICES_FILE = "answers.yaml", "prices.yaml"


def load_answers(file: Path, named: Path | None = None) -> Answers | None:
    """Return the answers in ``named``, else those beside a cluster file, else None. Raises KnownError."""
    path = named or file.parent / ANSWERS_FILE
    if path == STDIN or path.exists():
        return read_answers(_text(path), str(path))
    if named:
        raise UsageError(f"{named}: no such file")
    return None


def load_prices(file: Path) -> Prices:
    """Return the prices beside a cluster file, else the usual ones. Raises SpecError."""
    path = file.parent / PRICES_FILE
    return read_prices(_text(path), str(path)) if path.exists() else read_prices()


def _text(path: Path) -> str:
    try:
        return cluster_text(path)
    except SpecError as error:
        problems = (replace(it, message=it.message.replace("cluster file", "text file")) for it in error.problems)
        raise SpecError(problems) from None
