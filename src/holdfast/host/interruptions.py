"""Notes about work of an application that was killed or left out on this host.

A command that has caused a note takes it, and shows it to the operator. `holdfast status` shows the others.
"""

import time
from contextlib import suppress
from pathlib import Path

from holdfast.host import collectors, files

# Has a folder for each application, with the newest note about each subject.
FOLDER = Path("/var/lib/holdfast/interrupted")
# Ends the subject of a note that only commands show. Every restart closes idle WebSockets, which is worth no alert.
IDLE_SUFFIX = ".idle"


def record(application: str, subject: str, text: str) -> None:
    """Store a note, and print it for the journal."""
    print(text, flush=True)
    # A full disk must not stop the scheduler.
    with suppress(OSError):
        files.replace(FOLDER / application / subject, text)


def read_since(since_s: float) -> dict[Path, str]:
    """Return the notes about killed work since a Unix time, by their files. No command causes a left-out run."""
    paths = (path for path in sorted(FOLDER.glob("*/[!.]*")) if path.suffix != ".overran")
    return {path: path.read_text() for path in paths if path.stat().st_mtime >= since_s}


def take(since_s: float) -> list[str]:
    """Return the notes of `read_since`, and delete them."""
    notes = read_since(since_s)
    for path in notes:
        files.remove(path)
    return list(notes.values())


def collect(application: str, shown_for_s: float) -> collectors.Data:
    """Return the ``notes`` of the last ``shown_for_s``, each with ``subject``, ``text`` and Unix ``time``."""
    notes = [
        {"subject": Path(path).name, "text": collectors.read_text(path), "time": written_s}
        for path, written_s in collectors.read_mtimes(f"{FOLDER}/{application}/[!.]*").items()
        if time.time() - written_s < shown_for_s and not path.endswith(IDLE_SUFFIX)
    ]
    return {"notes": notes}
