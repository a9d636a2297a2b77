"""Moments that data can go back to, as an engine finds them."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from datetime import datetime

from holdfast.model.errors import KnownError
from holdfast.model.probes import Output

# What may be wanted instead of a moment: the newest there is, the state before the last restore, and the one before
# something was dropped.
LATEST, UNDO, BEFORE_DROP = "latest", "undo", "before-drop"


class NoMomentError(KnownError):
    """There is no such moment; the message says why, and what to write instead."""


@dataclass(frozen=True, slots=True)
class Moment:
    """A moment to go back to. ``at``: None for the newest; ``what`` happened then, "" if nothing is known.

    ``begun``: when somebody has begun to go back to it. ``note``: what the engine has to remember of it.
    ``target``: what its archive is told to give it; nothing while a restore is given up.
    """

    at: datetime | None
    what: str
    begun: datetime | None
    note: str
    target: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Prepared:
    """A command, run as root on an application's host, that tells for which releases its data were made ready.

    ``data``: the component that keeps them; the application's own when they are its files. ``read`` returns when, by
    release, and None when that cannot be told.
    """

    data: str
    argv: tuple[str, ...]
    read: Callable[[Output], Mapping[str, datetime] | None]


@dataclass(frozen=True, slots=True)
class Search:
    """A command, run as root on a member's host, that finds the moment that is wanted.

    ``read`` returns one moment that was begun, if there is one, and the one that is wanted now, if it can be told.
    Raises NoMomentError.
    """

    argv: tuple[str, ...]
    read: Callable[[Output], tuple[Moment, ...]]
    timeout_s: float = 120.0
