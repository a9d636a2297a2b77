"""Find this host's pending updates, and record since when they are pending."""

import os
import platform
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Any, NamedTuple

from holdfast.host.errors import HostError
from holdfast.model.updates import Pending, Update

from . import apt, restarts
from .state import last_turn, load_state, save_state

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


def _load_open_updates() -> OpenUpdates:
    return load_state(OpenUpdates, "open") or OpenUpdates(time.time(), {}, {})


def find_pending(names: Sequence[str] = (), everything: bool = False) -> Pending:
    """Return what patching would do for ``names``, for ``everything``, or by default for security.

    Raises HostError.
    """
    # If the lists were never fetched, their age counts from the first attempt.
    save_state("open", _load_open_updates())
    try:
        skipped = apt.fetch_lists()
    except HostError:
        save_state("open", _load_open_updates()._replace(unknown="the package lists could not be fetched"))
        raise
    unknown = f"updates from {', '.join(skipped)} are left out, as its lists could not be fetched" if skipped else ""
    save_state("open", _load_open_updates()._replace(fetched_s=time.time(), unknown=unknown))
    newer, held, security = record_open_updates()
    selected = [update.pinned for update in newer if everything or update.name in (names or security)]
    return Pending(
        updates=apt.resolve(selected),
        held=held,
        outdated=() if names else restarts.find_outdated_services(),
        reboot="" if names and not selected else restarts.reboot_reason(),
        last=last_turn(),
        absent=tuple(sorted(set(names) - {package.name for package in apt.list_installed()})),
    )


def record_open_updates() -> tuple[tuple[Update, ...], tuple[str, ...], set[str]]:
    """Record the data for `holdfast status`; return all updates, and the names of held and of security updates."""
    packages = apt.list_installed()
    vulnerable = filter_unfixed(load_state(dict[str, Any], "holes") or {}, packages, os.uname().release)
    newer, held = apt.find_upgrades()
    # A held package is still vulnerable.
    possible = apt.find_upgrades("--ignore-hold")[0] if held else newer
    # Some vulnerabilities are fixed by a point release only.
    affected = {package.name for package in packages if package.source.partition("-signed")[0] in vulnerable}
    security = {update.name for update in possible if update.security or update.name in affected}
    if len(security) < len(possible):
        security |= _find_superseded_security_updates()
    recorded = _load_open_updates()
    since_s = {name: recorded.since_s.get(name, time.time()) for name in sorted(security)}
    save_state("open", recorded._replace(since_s=since_s, holes=vulnerable))
    return newer, held, security


def _find_superseded_security_updates() -> set[str]:
    """Return packages that lack a security update, also when a point release has a still newer version."""
    archive = f"{platform.freedesktop_os_release()['VERSION_CODENAME']}-security"
    # apt refuses the name of an archive that is not among its sources.
    with suppress(HostError):
        return {update.name for update in apt.find_upgrades("--target-release", archive)[0] if update.security}
    return set()


def filter_unfixed(known: Vulnerabilities, packages: Sequence[apt.InstalledPackage], kernel: str) -> Vulnerabilities:
    """Return the known vulnerabilities whose version is still installed or, for the kernel, still running."""
    present = {("linux", kernel), *((package.source, package.source_version) for package in packages)}
    return {source: details for source, details in known.items() if (source, details["version"]) in present}
