"""Find this host's pending updates, and record since when they are pending."""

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

# By source package, as uploaded from an operator's computer (`audit/exposure.py`).
Vulnerabilities = Mapping[str, Mapping[str, Any]]


class OpenUpdates(NamedTuple):
    """For `holdfast status`: when apt's lists were fetched, and since when each package lacks a security update.

    ``unknown``: a message about updates that the last check could not determine.
    """

    fetched_s: float
    since_s: Mapping[str, float]
    holes: Vulnerabilities
    unknown: str = ""


def _recorded() -> OpenUpdates:
    return load(OpenUpdates, "open") or OpenUpdates(time.time(), {}, {})


def pending(names: Sequence[str] = (), everything: bool = False) -> Pending:
    """Return what patching would do for ``names``, for ``everything``, or by default for security. Raises Failed."""
    # If the lists were never fetched, their age counts from the first attempt.
    save("open", _recorded())
    try:
        skipped = apt.fetch_lists()
    except Failed:
        save("open", _recorded()._replace(unknown="the package lists could not be fetched"))
        raise
    unknown = f"updates from {', '.join(skipped)} are left out, as its lists could not be fetched" if skipped else ""
    save("open", _recorded()._replace(fetched_s=time.time(), unknown=unknown))
    newer, held, security = note_open()
    selected = [update.pinned for update in newer if everything or update.name in (names or security)]
    return Pending(
        updates=apt.resolve(selected),
        held=held,
        outdated=() if names else restarts.outdated(),
        reboot="" if names and not selected else restarts.reboot_reason(),
        last=last_turn(),
        absent=tuple(sorted(set(names) - {package.name for package in apt.installed()})),
    )


def note_open() -> tuple[tuple[Update, ...], tuple[str, ...], set[str]]:
    """Record the data for `holdfast status`; return all updates, and the names of held and of security updates."""
    packages = apt.installed()
    vulnerable = still_open(load(dict[str, Any], "holes") or {}, packages, os.uname().release)
    newer, held = apt.upgrades()
    # A held package is still vulnerable.
    possible = apt.upgrades("--ignore-hold")[0] if held else newer
    # Some vulnerabilities are fixed by a point release only.
    affected = {package.name for package in packages if package.source.partition("-signed")[0] in vulnerable}
    security = {update.name for update in possible if update.security or update.name in affected}
    if len(security) < len(possible):
        security |= _superseded()
    recorded = _recorded()
    since_s = {name: recorded.since_s.get(name, time.time()) for name in sorted(security)}
    save("open", recorded._replace(since_s=since_s, holes=vulnerable))
    return newer, held, security


def _superseded() -> set[str]:
    """Return packages that lack a security update, also when a point release has a still newer version."""
    archive = f"{platform.freedesktop_os_release()['VERSION_CODENAME']}-security"
    # apt refuses the name of an archive that is not among its sources.
    with suppress(Failed):
        return {update.name for update in apt.upgrades("--target-release", archive)[0] if update.security}
    return set()


def still_open(known: Vulnerabilities, packages: Sequence[apt.Installed], kernel: str) -> Vulnerabilities:
    """Return the known vulnerabilities whose version is still installed or, for the kernel, still running."""
    present = {("linux", kernel), *((package.source, package.source_version) for package in packages)}
    return {source: details for source, details in known.items() if (source, details["version"]) in present}
