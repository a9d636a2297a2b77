"""Install packages without letting their services start. Waits for apt's locks if necessary.

The *ledger* is the server's record of what Holdfast has installed.
"""

import fcntl
import os
import re
import struct
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

from holdfast.core.service.look import installed_packages
from holdfast.core.service.processes import run, run_checked
from holdfast.core.service.protocol import Data, emit_event
from holdfast.core.service.units import find_autostart_units
from holdfast.host import files
from holdfast.host.errors import HostError
from holdfast.host.ledger import Ledger, write_ledger
from holdfast.host.waiting import polls

# apt and dpkg hold one of these locks while they update the package lists, download or install.
LOCKS = (
    "/var/lib/dpkg/lock-frontend",
    "/var/lib/dpkg/lock",
    "/var/lib/apt/lists/lock",
    "/var/cache/apt/archives/lock",
)
APT_LISTS = Path("/var/lib/apt/lists")
# The timeout is long, because a new server's first automatic update holds the locks for minutes.
LOCK_TIMEOUT_S, LOCK_POLL_S = 600.0, 1.0
INSTALL_TIMEOUT_S, STOP_TIMEOUT_S = 1200, 90
_LOCKED = re.compile("Could not get lock|frontend lock was locked|is locked by another")
# The layout of struct flock; see fcntl(2).
_FLOCK = "@hhqqi0q"
# HOLDFAST_INSTALLS makes our policy-rc.d refuse every service start: a new package has no configuration yet.
_INSTALL_ENV = {"HOLDFAST_INSTALLS": "1", "DEBIAN_FRONTEND": "noninteractive", "LC_ALL": "C.UTF-8"}
_APT = ("apt-get", "-q", "-o", "Dpkg::Options::=--force-confold")
# Without Pattern-Only, apt treats an unknown name with a dot as a pattern and installs every match.
_INSTALL = ("-o", "APT::Cmd::Pattern-Only=true", "install", "-y", "--no-install-recommends")


def install(ledger: Ledger, parts: list[Data]) -> None:
    """Install packages. If a package is marked ``masked``, mask its systemd units. Raises HostError."""
    os.environ |= _INSTALL_ENV
    if ledger["installing"]:
        repair_installation(ledger)
    installed = installed_packages()
    if missing := [part for part in parts if part["name"] not in installed]:
        try:
            install_missing(ledger, missing)
        finally:
            flush_installation(ledger)
    mask_package_units(ledger)
    for part in parts:
        emit_event(event="done", key=part["key"])


def install_missing(ledger: Ledger, parts: list[Data]) -> None:
    """Install packages, recording them in the ledger first for `repair_installation`. Raises HostError."""
    names = {part["name"] for part in parts}
    record_installing(ledger, names)
    run_apt([*_APT, "update"], timeout_s=300)
    finish_interrupted_install()
    emit_event(event="note", text=f"installing {len(parts)} packages")
    if unmasked_names := {part["name"] for part in parts if not part["masked"]}:
        record_installing(ledger, names | simulate_install(unmasked_names))
        install_with_apt(unmasked_names)
    if masked_names := names - unmasked_names:
        # Update the ledger first: the apply may be interrupted between installing packages and masking their units.
        new_packages = simulate_install(masked_names)
        ledger["masked"] = sorted({*ledger["masked"], *new_packages})
        record_installing(ledger, {*ledger["installing"], *new_packages})
        install_with_apt(masked_names)


def repair_installation(ledger: Ledger) -> None:
    """Repair an installation that a power cut may have damaged. Raises HostError.

    dpkg flushes its own database, but nothing flushes apt's lists and downloads or the files that package scripts
    write. A package may therefore count as installed but have empty files.
    """
    emit_event(event="note", text="a package installation was interrupted: repeating it")
    run_apt([*_APT, "clean"], timeout_s=60)
    for path in APT_LISTS.glob("*_*"):
        files.discard(path)
    run_apt([*_APT, "update"], timeout_s=300)
    finish_interrupted_install()
    if to_reinstall := sorted(installed_packages().intersection(ledger["installing"])):
        run_apt([*_APT, *_INSTALL, "--reinstall", "--", *to_reinstall], INSTALL_TIMEOUT_S)
    flush_installation(ledger)


def finish_interrupted_install() -> None:
    """Finish an interrupted installation, whichever program began it. Raises HostError."""
    # dpkg fails if a dependency is not fully unpacked yet; apt repairs that below.
    with suppress(HostError):
        run_apt(["dpkg", "--configure", "-a", "--force-confold"], timeout_s=600)
    statuses = run_checked(["dpkg-query", "--show", "--showformat=${Status} ${binary:Package}\n"])
    if re.search(r"^install \S+ (half-\w+|unpacked) ", statuses, re.MULTILINE):
        # apt treats a half-installed package as installed, unless it is asked to reinstall the package.
        half_installed = re.findall(r"^install \S+ half-installed (\S+)$", statuses, re.MULTILINE)
        run_apt(
            [*_APT, *_INSTALL, "--fix-broken", "--no-remove", "--reinstall", "--", *half_installed], INSTALL_TIMEOUT_S
        )


def record_installing(ledger: Ledger, names: Iterable[str]) -> None:
    """Record in the ledger which packages are being installed. After a power cut, they are reinstalled."""
    ledger["installing"] = sorted(names)
    write_ledger(ledger)


def flush_installation(ledger: Ledger) -> None:
    """Flush the installed files to disk, and clear the ledger's list of packages that are being installed.

    From then on, a package that dpkg lists as installed is complete, even after a power cut.
    """
    files.flush(*files.SYSTEM_FOLDERS)
    record_installing(ledger, ())


def install_with_apt(names: Iterable[str]) -> None:
    """Install packages with a single apt command."""
    run_apt([*_APT, *_INSTALL, "--", *sorted(names)], INSTALL_TIMEOUT_S)


def simulate_install(names: Iterable[str]) -> set[str]:
    """Return the packages that installing ``names`` would add, including dependencies."""
    stdout = run_apt([*_APT, *_INSTALL, "--simulate", "--", *sorted(names)], timeout_s=60)
    # apt prints "Inst NAME (VERSION …)" for a new package, and "Inst NAME [OLD] (VERSION …)" for an update.
    return set(re.findall(r"^Inst (\S+) \(", stdout, re.MULTILINE))


def mask_package_units(ledger: Ledger) -> None:
    """Mask the units of the packages that the ledger lists as ``masked``: they would duplicate Holdfast's units."""
    units = sorted(unit for package_units in find_autostart_units(ledger).values() for unit in package_units)
    if not units:
        return
    run_checked(["systemctl", "mask", "--now", "--quiet", "--", *units], STOP_TIMEOUT_S)
    run(["systemctl", "reset-failed", "--", *units])
    emit_event(event="note", text=f"masked units: {', '.join(units)}")


def run_apt(argv: list[str], timeout_s: float) -> str:
    """Run apt or dpkg once their locks are free, and return stdout. Raises HostError.

    While it waits, this function reports which process holds the lock.
    """
    reported_holder = "another process"
    for _ in polls(LOCK_TIMEOUT_S, LOCK_POLL_S):
        holder = find_apt_lock_holder()
        if not holder:
            result = run(argv, timeout_s)
            # Another process may have taken the lock since the check.
            if result.ok or not _LOCKED.search(result.stderr):
                return result.stdout_or_raise()
        elif holder != reported_holder:
            emit_event(event="note", text=f"waiting for apt, which is in use by {holder}")
            reported_holder = holder
    raise HostError(
        f"apt is still in use by {reported_holder} after {LOCK_TIMEOUT_S:.0f} s; try again when it has finished"
    )


def find_apt_lock_holder() -> str:
    """Return the command line and PID of a process that holds one of `LOCKS`, or "" if all are free."""
    return next(filter(None, map(find_lock_holder, LOCKS)), "")


def find_lock_holder(lock_path: str) -> str:
    """Return the command line and PID of the process that holds a lock, or "" if the lock is free."""
    try:
        with Path(lock_path).open("rb") as file:
            lock_info = fcntl.fcntl(file, fcntl.F_GETLK, struct.pack(_FLOCK, fcntl.F_WRLCK, os.SEEK_SET, 0, 0, 0))
    except FileNotFoundError:
        return ""
    lock_type, _, _, _, pid = struct.unpack(_FLOCK, lock_info)
    if lock_type == fcntl.F_UNLCK:
        return ""
    cmdline = b""
    with suppress(OSError):
        cmdline = Path(f"/proc/{pid}/cmdline").read_bytes()
    command = cmdline.replace(b"\0", b" ").decode(errors="replace").strip()
    return f"{command[:100] or 'a process'} (pid {pid})"
