"""Which updates are open on this host, and since when."""

import os
import platform
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Any, NamedTuple

from holdfast.host.errors import Failed
from holdfast.model.updates import Pending, Update

from . import apt, restarts
from .state import last_turn, load, save

# By source package, as an operator's computer has told them (`audit/exposure.py`).
Vulnerabilities = Mapping[str, Mapping[str, Any]]


class OpenUpdates(NamedTuple):
    """For `holdfast status`: when apt's lists were fetched, and since when each package lacks a security update.

    ``unknown``: which updates the last look could not find out.
    """

    fetched_s: float
    since_s: Mapping[str, float]
    holes: Vulnerabilities
    unknown: str = ""


def _recorded() -> OpenUpdates:
    return load(OpenUpdates, "open") or OpenUpdates(time.time(), {}, {})


def pending(names: Sequence[str] = (), everything: bool = False) -> Pending:
    """Return what patching would do: for some packages, for all, or else for security. Raises Failed."""
    # Lists that were never fetched get old from the first try on.
    save("open", _recorded())
    try:
        skipped = apt.fetch_lists()
    except Failed:
        save("open", _recorded()._replace(unknown="the package lists could not be fetched"))
        raise
    unknown = f"updates from {', '.join(skipped)} are left out, as its lists could not be fetched" if skipped else ""
    save("open", _recorded()._replace(fetched_s=time.time(), unknown=unknown))
    newer, held, security = note_open()
    wanted = [each.pinned for each in newer if everything or each.name in (names or security)]
    return Pending(
        updates=apt.resolve(wanted),
        held=held,
        outdated=() if names else restarts.outdated(),
        reboot="" if names and not wanted else restarts.reboot_reason(),
        last=last_turn(),
        absent=tuple(sorted(set(names) - {each.name for each in apt.installed()})),
    )


def note_open() -> tuple[tuple[Update, ...], tuple[str, ...], set[str]]:
    """Write down what `holdfast status` shows; return all updates, those kept back, and those for security."""
    packages = apt.installed()
    vulnerable = still_open(load(dict[str, Any], "holes") or {}, packages, os.uname().release)
    newer, held = apt.upgrades()
    # A package that somebody holds is vulnerable all the same.
    possible = apt.upgrades("--ignore-hold")[0] if held else newer
    # Some vulnerabilities are fixed by a point release only.
    affected = {each.name for each in packages if each.source.partition("-signed")[0] in vulnerable}
    security = {each.name for each in possible if each.security or each.name in affected}
    if len(security) < len(possible):
        security |= _superseded()
    known = _recorded()
    since_s = {name: known.since_s.get(name, time.time()) for name in sorted(security)}
    save("open", known._replace(since_s=since_s, holes=vulnerable))
    return newer, held, security


def _superseded() -> set[str]:
    """Return packages that lack a security update, also when a point release has a still newer version."""
    archive = f"{platform.freedesktop_os_release()['VERSION_CODENAME']}-security"
    # apt refuses the name of an archive that is not among its sources.
    with suppress(Failed):
        return {each.name for each in apt.upgrades("--target-release", archive)[0] if each.security}
    return set()


def still_open(known: Vulnerabilities, packages: Sequence[apt.Installed], kernel: str) -> Vulnerabilities:
    """Return the known vulnerabilities whose version is still installed; of kernels: still runs."""
    present = {("linux", kernel), *((each.source, each.source_version) for each in packages)}
    return {source: each for source, each in known.items() if (source, each["version"]) in present}
