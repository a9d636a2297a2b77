"""Vulnerability lists: fetched by this computer, or read from a folder. The last good ones are kept."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from datetime import UTC, datetime
from http import HTTPStatus
from pathlib import Path
from typing import TypeVar

from holdfast.audit.tracker import Vulnerability, read_exploited, read_vulnerabilities
from holdfast.host import files
from holdfast.runner.vault import FOLDER, private_folder
from holdfast.wire.base import NotSentError, UnansweredError
from holdfast.wire.http import HttpDoor

TRACKER_FILE, EXPLOITED = "trixie", "known_exploited_vulnerabilities.json"
# File → site, path there, and who reads it. Servers are never asked to fetch anything.
SOURCES: Mapping[str, tuple[str, str, Callable[[bytes], object]]] = {
    TRACKER_FILE: ("https://security-tracker.debian.org", "/tracker/debsecan/release/1/trixie", read_vulnerabilities),
    EXPLOITED: ("https://www.cisa.gov", f"/sites/default/files/feeds/{EXPLOITED}", read_exploited),
}
CONNECT_S, FETCH_S = 5.0, 60.0
T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class Lists:
    """Vulnerabilities by source package, and names of those that are known to be exploited.

    ``of``: by file, until when it is known; a file that is missing is not there. ``why``: what went wrong, by file.
    """

    vulnerabilities: Mapping[str, tuple[Vulnerability, ...]] = field(default_factory=dict)
    exploited: frozenset[str] = frozenset()
    of: Mapping[str, datetime] = field(default_factory=dict)
    why: Mapping[str, str] = field(default_factory=dict)


def read_lists(folder: Path, why: Mapping[str, str]) -> Lists:
    """Return what the files of a folder say; ``why``: what is known already of those that could not be fetched."""
    of, wrong = {}, dict(why)

    def read(name: str, reader: Callable[[bytes], T], nothing: T) -> T:
        path = folder / name
        try:
            found = reader(path.read_bytes())
            of[name] = datetime.fromtimestamp(path.stat().st_mtime, UTC)
        except FileNotFoundError:
            wrong.setdefault(name, f"{path} is not there")
            return nothing
        except (OSError, ValueError) as error:
            wrong[name] = f"{path}: {error}"
            return nothing
        return found

    none: Mapping[str, tuple[Vulnerability, ...]] = {}
    return Lists(
        read(TRACKER_FILE, read_vulnerabilities, none), read(EXPLOITED, read_exploited, frozenset()), of, wrong
    )


async def fetch(folder: Path) -> dict[str, str]:
    """Fetch all lists into a folder; a former one stays where that fails. Return by file why it failed."""
    failed = {}
    for name, (site, path, reader) in SOURCES.items():
        door = HttpDoor(site, connect_timeout_s=CONNECT_S)
        try:
            answer = await door.ask("GET", path, timeout_s=FETCH_S)
            if answer.status != HTTPStatus.OK:
                raise ValueError(f"status {answer.status}")
            # A page of some proxy must not take the place of what was known.
            reader(answer.body)
        except (NotSentError, UnansweredError, ValueError) as error:
            failed[name] = f"{site}: {error}"
            continue
        finally:
            await door.close()
        files.replace(folder.resolve() / name, answer.body)
    return failed


async def newest_lists(cluster_file: Path, carried: Path | None) -> Lists:
    """Return the lists of a carried folder, or else the newest that this computer can get."""
    if carried:
        return read_lists(carried, {})
    folder = cluster_file.resolve().parent / FOLDER / "lists"
    private_folder(folder)
    return read_lists(folder, await fetch(folder))
