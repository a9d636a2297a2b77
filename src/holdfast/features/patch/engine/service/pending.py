"""Find this host's pending updates, and record when each was first seen."""

import os
import platform
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Any, NamedTuple

from holdfast.common.stored_keys import stored_keys
from holdfast.features.patch.types import PendingUpdates, Update
from holdfast.host.errors import HostError

from . import apt, restarts
from .state import last_turn, load_state, save_state

# The known vulnerabilities by source package, as uploaded from an operator's computer (`features/audit/exposure.py`).
Vulnerabilities = Mapping[str, Mapping[str, Any]]


@stored_keys(pending_since_s="since_s", vulnerabilities="holes", fetch_problem="unknown")
class OpenUpdates(NamedTuple):
    """The record of pending updates that `holdfast status` reads. Times are Unix times.

    - ``fetched_s``: when apt's lists were last fetched.
    - ``pending_since_s``: for each package with a pending security update, when that update was first seen.
    - ``vulnerabilities``: the known vulnerabilities of the installed versions.
    - ``fetch_problem``: a message if the last check could not fetch all lists, and may have missed updates.
    """

    fetched_s: float
    pending_since_s: Mapping[str, float]
    vulnerabilities: Vulnerabilities
    fetch_problem: str = ""


def _load_open_updates() -> OpenUpdates:
    return load_state(OpenUpdates, "open") or OpenUpdates(time.time(), {}, {})


def find_pending(names: Sequence[str] = (), everything: bool = False) -> PendingUpdates:
    """Return what patching would do on this host. Raises HostError.

    By default, the security updates are selected. ``names`` selects the updates of those packages instead, and
    ``everything`` selects all updates.
    """
    # Create the record before fetching, so that the age of the lists can be reported even if no fetch ever succeeds.
    save_state("open", _load_open_updates())
    try:
        skipped_sources = apt.fetch_lists()
    except HostError:
        save_state("open", _load_open_updates()._replace(fetch_problem="the package lists could not be fetched"))
        raise
    fetch_problem = ""
    if skipped_sources:
        fetch_problem = f"updates from {', '.join(skipped_sources)} are skipped: fetching the package lists failed"
    save_state("open", _load_open_updates()._replace(fetched_s=time.time(), fetch_problem=fetch_problem))
    upgrades, held_names, security_names = record_pending_updates()
    wanted_names = names or security_names
    selected_versions = [update.apt_argument for update in upgrades if everything or update.name in wanted_names]
    return PendingUpdates(
        updates=apt.resolve_changes(selected_versions),
        held_packages=held_names,
        outdated_services=() if names else restarts.find_outdated_services(),
        reboot_reason="" if names and not selected_versions else restarts.reboot_reason(),
        last_turn=last_turn(),
        absent_packages=tuple(sorted(set(names) - {package.name for package in apt.list_installed()})),
    )


def record_pending_updates() -> tuple[tuple[Update, ...], tuple[str, ...], set[str]]:
    """Save the `OpenUpdates` record for `holdfast status`.

    Return the available updates, the names of the packages that apt holds back, and the names of the packages that
    have a security update.
    """
    packages = apt.list_installed()
    vulnerabilities = filter_unfixed(load_state(dict[str, Any], "holes") or {}, packages, os.uname().release)
    upgrades, held_names = apt.find_upgrades()
    # Include the updates of held packages, because a held package is still vulnerable.
    all_upgrades = upgrades
    if held_names:
        all_upgrades, _ = apt.find_upgrades("--ignore-hold")
    # Some vulnerabilities are fixed only in a point release, so any update of a vulnerable package counts as a
    # security update. The suffix "-signed" is cut off, because linux-signed-amd64 has the vulnerabilities of linux.
    vulnerable_names = {
        package.name for package in packages if package.source.partition("-signed")[0] in vulnerabilities
    }
    security_names = {
        update.name for update in all_upgrades if update.is_security_update or update.name in vulnerable_names
    }
    if len(security_names) < len(all_upgrades):
        security_names |= _find_superseded_security_updates()
    open_updates = _load_open_updates()
    since_s = {name: open_updates.pending_since_s.get(name, time.time()) for name in sorted(security_names)}
    save_state("open", open_updates._replace(pending_since_s=since_s, vulnerabilities=vulnerabilities))
    return upgrades, held_names, security_names


def _find_superseded_security_updates() -> set[str]:
    """Return the packages for which Debian's security archive has a newer version than the installed one.

    If a point release has a still newer version, apt offers that one, and it does not look like a security update.
    """
    archive = f"{platform.freedesktop_os_release()['VERSION_CODENAME']}-security"
    # apt fails if the security archive is not among its sources.
    with suppress(HostError):
        upgrades, _ = apt.find_upgrades("--target-release", archive)
        return {update.name for update in upgrades if update.is_security_update}
    return set()


def filter_unfixed(
    vulnerabilities: Vulnerabilities, packages: Sequence[apt.InstalledPackage], kernel: str
) -> Vulnerabilities:
    """Return the known vulnerabilities that affect an installed package version or the running kernel."""
    current_versions = {("linux", kernel), *((package.source, package.source_version) for package in packages)}
    return {
        source: details
        for source, details in vulnerabilities.items()
        if (source, details["version"]) in current_versions
    }
