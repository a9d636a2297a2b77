# Written by Holdfast. Changes made here are shown as drift and undone by the next apply.
"""Which updates are open on this host, and since when."""

import os
import platform
import time
from collections.abc import Sequence
from contextlib import suppress

from holdfast.model.updates import Pending, Turn, Update

from . import apt, restarts
from .host import Data, Failed, load, save


def pending(names: Sequence[str] = (), everything: bool = False) -> Pending:
    """Return what patching would do: for some packages, for all, or else for security. Raises Failed."""
    # Lists that were never fetched get old from the first try on.
    save("open", {"fetched_s": time.time(), "since_s": {}, "holes": {}} | load("open"))
    apt.fetch_lists()
    save("open", load("open") | {"fetched_s": time.time()})
    newer, held, security = note_open()
    wanted = [each.pinned for each in newer if everything or each.name in (names or security)]
    return Pending(
        updates=apt.resolve(wanted),
        held=held,
        outdated=() if names else restarts.outdated(),
        reboot="" if names and not wanted else restarts.reboot_reason(),
        last=Turn.of(load("turn")),
        absent=tuple(sorted(set(names) - {each["name"] for each in apt.installed()})),
    )


def note_open() -> tuple[tuple[Update, ...], tuple[str, ...], set[str]]:
    """Write down what `holdfast status` shows; return all updates, those kept back, and those for security."""
    packages = apt.installed()
    holes = still_open(load("holes"), packages, os.uname().release)
    newer, held = apt.upgrades()
    # A package that somebody holds has its hole all the same.
    possible = apt.upgrades("--ignore-hold")[0] if held else newer
    # Some holes are closed by a point release only.
    affected = {each["name"] for each in packages if each["source"].partition("-signed")[0] in holes}
    security = {each.name for each in possible if each.security or each.name in affected}
    if len(security) < len(possible):
        security |= _superseded()
    known = load("open")
    since_s = {name: known["since_s"].get(name, time.time()) for name in sorted(security)}
    save("open", known | {"since_s": since_s, "holes": holes})
    return newer, held, security


def _superseded() -> set[str]:
    """Return packages that lack a security update, also when a point release has a still newer version."""
    archive = f"{platform.freedesktop_os_release()['VERSION_CODENAME']}-security"
    # apt refuses the name of an archive that is not among its sources.
    with suppress(Failed):
        return {each.name for each in apt.upgrades("--target-release", archive)[0] if each.security}
    return set()


def still_open(holes: Data, packages: Sequence[Data], kernel: str) -> Data:
    """Return those holes that an operator has told of whose version is still installed; of kernels: still runs."""
    present = {("linux", kernel), *((each["source"], each["source_version"]) for each in packages)}
    return {source: each for source, each in holes.items() if (source, each["version"]) in present}
