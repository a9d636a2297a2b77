"""Errors in a cluster file, with their positions: one line for each error."""

from collections.abc import Iterable
from dataclasses import dataclass
from difflib import get_close_matches
from typing import Any

from holdfast.common.errors import KnownError
from holdfast.common.stored_keys import stored_keys
from holdfast.host import records


@stored_keys(message="text")
@dataclass(frozen=True, slots=True)
class LocatedError:
    """An error with its position in a file; ``line`` and ``column`` count from 1."""

    file: str
    line: int
    column: int
    message: str
    hint: str = ""

    def __str__(self) -> str:
        return f"{self.file}:{self.line}:{self.column}: {self.message}" + (f"; {self.hint}" if self.hint else "")


class SpecError(KnownError):
    """A cluster file that cannot be used; ``problems`` are all its errors, from top to bottom."""

    def __init__(self, problems: Iterable[LocatedError]) -> None:
        self.problems = tuple(
            sorted(set(problems), key=lambda problem: (problem.line, problem.column, problem.message))
        )
        super().__init__("\n".join(map(str, self.problems)))

    def faults(self) -> list[dict[str, Any]]:
        """Return every error of the file with its position, as JSON data."""
        return [records.dump(problem) for problem in self.problems]


class SourceError(KnownError):
    """An application's source directory, or another file that the cluster file names, cannot be read.

    ``message`` completes a sentence that begins with the path. An example is "does not exist".
    """

    def __init__(self, message: str, hint: str = "") -> None:
        self.message = message
        self.hint = hint
        super().__init__(message)


def closest_match(word: str, known: Iterable[str]) -> str:
    """Return the known word that was probably meant, or ""."""
    matches = get_close_matches(word.lower(), sorted(known), n=1, cutoff=0.6)
    return matches[0] if matches else ""


def did_you_mean(word: str, known: Iterable[str]) -> str:
    """Return a hint that suggests the closest known word, or else lists all known words."""
    candidates = sorted(known)
    match = closest_match(word, candidates)
    if match:
        return f"did you mean {match!r}?"
    return f"known: {', '.join(candidates)}" if candidates else ""


def describe_os_error(error: Exception) -> str:
    """Return why a file could not be read, without the error's number and the file's name."""
    return (error.strerror or str(error)).lower() if isinstance(error, OSError) else str(error)
