"""Tell an application's data from what it can make again, by the path alone. Servers use this module too."""

import re
from dataclasses import dataclass

# By convention, a path with one of these words holds caches, logs, temporary or runtime files.
_DISPOSABLE_WORD = re.compile(
    r"\w*caches?|cached|tmp|tmpdir|temp|logs?|run|pid|locks?|sock|socket|pyc|compiled|prometheus|(celery)?beat"
)
# Installed code, and the profile that a headless browser makes.
_DISPOSABLE_NAME = re.compile(r"node_modules|site-packages|\.?venv|\.pki|chromium|google-chrome.*")
_SESSION_WORD = re.compile(r"sess(ions?)?")


@dataclass(frozen=True, slots=True)
class SearchSettings:
    """What a host needs to know to search for an application's stray data.

    - ``report``: the file for the result.
    - ``home``: the application's folder on the host, and in its containers.
    - ``named_paths``: the paths that the cluster file names, as the application sees them.
    - ``allows_sessions``: whether each host may have sessions of its own.
    """

    report: str
    home: str
    named_paths: tuple[str, ...]
    has_containers: bool
    allows_sessions: bool


def _words(path: str) -> list[str]:
    return re.findall(r"[a-z]+", path.lower())


def is_disposable(path: str) -> bool:
    """Return whether a path, or the name of a variable, stands for files that a program can do without."""
    return any(map(_DISPOSABLE_WORD.fullmatch, _words(path))) or any(map(_DISPOSABLE_NAME.fullmatch, path.split("/")))


def is_session(path: str) -> bool:
    """Return whether a path stands for visitors' sessions."""
    return any(map(_SESSION_WORD.fullmatch, _words(path)))
