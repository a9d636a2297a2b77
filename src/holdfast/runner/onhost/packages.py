"""Installing packages: apt's locks are waited for, and nothing that a package brings starts by itself."""

import fcntl
import os
import re
import struct
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

from holdfast.host import files
from holdfast.host.errors import Failed
from holdfast.host.ledger import Ledger, write_ledger
from holdfast.host.waiting import polls
from holdfast.runner.onhost.look import installed_packages
from holdfast.runner.onhost.processes import must, run
from holdfast.runner.onhost.protocol import Data, say
from holdfast.runner.onhost.units import loose_units

# Whoever updates package lists, downloads or installs holds one of these.
LOCKS = (
    "/var/lib/dpkg/lock-frontend",
    "/var/lib/dpkg/lock",
    "/var/lib/apt/lists/lock",
    "/var/cache/apt/archives/lock",
)
LISTS = Path("/var/lib/apt/lists")
# A server's own first update takes minutes.
LOCK_TIMEOUT_S, LOCK_POLL_S = 600.0, 1.0
_LOCKED = re.compile("Could not get lock|frontend lock was locked|is locked by another")
_FLOCK = "@hhqqi0q"
# Our own policy-rc.d then refuses every start: a package just installed has no configuration yet.
_QUIET = {"HOLDFAST_INSTALLS": "1", "DEBIAN_FRONTEND": "noninteractive", "LC_ALL": "C.UTF-8"}
_APT = ("apt-get", "-q", "-o", "Dpkg::Options::=--force-confold")
# An unknown name with a dot is otherwise a pattern to apt, and all that fits is installed.
_INSTALL = ("-o", "APT::Cmd::Pattern-Only=true", "install", "-y", "--no-install-recommends")


def install(ledger: Ledger, parts: list[Data]) -> None:
    """Install packages; what those marked ``masked`` bring along is kept off. Raises Failed."""
    os.environ |= _QUIET
    if ledger["installing"]:
        repair(ledger)
    there = installed_packages()
    if missing := [part for part in parts if part["name"] not in there]:
        try:
            install_missing(ledger, missing)
        finally:
            note_flushed(ledger)
    mask(ledger)
    for part in parts:
        say(event="done", key=part["key"])


def install_missing(ledger: Ledger, parts: list[Data]) -> None:
    """Install packages, each noted in the ledger before: see `repair`. Raises Failed."""
    names = {part["name"] for part in parts}
    note_installing(ledger, names)
    run_apt([*_APT, "update"], 300)
    finish_interrupted()
    say(event="note", text=f"installing {len(parts)} packages")
    if engines := {part["name"] for part in parts if not part["masked"]}:
        note_installing(ledger, names | coming(engines))
        add(engines)
    if guests := names - engines:
        # Written down before they are there: an apply may be cut off between the two.
        new = coming(guests)
        ledger["masked"] = sorted({*ledger["masked"], *new})
        note_installing(ledger, {*ledger["installing"], *new})
        add(guests)


def repair(ledger: Ledger) -> None:
    """Repair what a power cut may have left of an installation. Raises Failed.

    dpkg flushes its own record, but nobody flushes apt's lists and downloads, or what the scripts of packages write:
    a package may count as installed and have empty files.
    """
    say(event="note", text="an installation of packages was cut off: it is made again")
    run_apt([*_APT, "clean"], 60)
    for path in LISTS.glob("*_*"):
        files.discard(path)
    run_apt([*_APT, "update"], 300)
    finish_interrupted()
    if again := sorted(installed_packages().intersection(ledger["installing"])):
        run_apt([*_APT, *_INSTALL, "--reinstall", "--", *again], 1200)
    note_flushed(ledger)


def finish_interrupted() -> None:
    """Finish an installation that was cut off, ours or another one. Raises Failed."""
    # It fails where something that a package depends on is not unpacked yet, or only half: that takes apt.
    with suppress(Failed):
        run_apt(["dpkg", "--configure", "-a", "--force-confold"], 600)
    known = must(["dpkg-query", "--show", "--showformat=${Status} ${binary:Package}\n"])
    if re.search(r"^install \S+ (half-\w+|unpacked) ", known, re.MULTILINE):
        # apt takes these for installed, unless it is told otherwise.
        half = re.findall(r"^install \S+ half-installed (\S+)$", known, re.MULTILINE)
        run_apt([*_APT, *_INSTALL, "--fix-broken", "--no-remove", "--reinstall", "--", *half], 1200)


def note_installing(ledger: Ledger, names: Iterable[str]) -> None:
    """Write down which packages cannot be relied on after a power cut."""
    ledger["installing"] = sorted(names)
    write_ledger(ledger)


def note_flushed(ledger: Ledger) -> None:
    """Flush what was installed; from then on dpkg's word holds."""
    files.flush(*files.SYSTEM)
    note_installing(ledger, ())


def add(names: Iterable[str]) -> None:
    """Install packages in one go."""
    run_apt([*_APT, *_INSTALL, "--", *sorted(names)], 1200)


def coming(names: Iterable[str]) -> set[str]:
    """Return the packages that would be newly installed with some: these, and what they depend on."""
    lines = run_apt([*_APT, *_INSTALL, "--simulate", "--", *sorted(names)], 60)
    # "Inst NAME (VERSION …)" is new, "Inst NAME [OLD] (VERSION …)" an update.
    return set(re.findall(r"^Inst (\S+) \(", lines, re.MULTILINE))


def mask(ledger: Ledger) -> None:
    """Mask the units that packages of the application brought: beside ours they would run a second time."""
    units = sorted(unit for found in loose_units(ledger).values() for unit in found)
    if not units:
        return
    must(["systemctl", "mask", "--now", "--quiet", "--", *units], 90)
    run(["systemctl", "reset-failed", "--", *units])
    say(event="note", text=f"kept off: {', '.join(units)}")


def run_apt(argv: list[str], timeout_s: float) -> str:
    """Run apt or dpkg as soon as nobody else holds their locks, naming who does; return its output. Raises Failed."""
    announced = "another process"
    for _ in polls(LOCK_TIMEOUT_S, LOCK_POLL_S):
        if not (holder := next(filter(None, map(held_by, LOCKS)), "")):
            done = run(argv, timeout_s)
            # Somebody else may have been quicker.
            if done.ok or not _LOCKED.search(done.stderr):
                return done.checked()
        elif holder != announced:
            say(event="note", text=f"waiting for apt, which is in use by {holder}")
            announced = holder
    raise Failed(f"apt is still in use by {announced} after {LOCK_TIMEOUT_S:.0f} s; when that has ended, try again")


def held_by(lock: str) -> str:
    """Return the command and number of the process that holds a lock; "" when nobody does."""
    try:
        with Path(lock).open("rb") as file:
            answer = fcntl.fcntl(file, fcntl.F_GETLK, struct.pack(_FLOCK, fcntl.F_WRLCK, os.SEEK_SET, 0, 0, 0))
    except FileNotFoundError:
        return ""
    kind, _, _, _, pid = struct.unpack(_FLOCK, answer)
    if kind == fcntl.F_UNLCK:
        return ""
    words = b""
    with suppress(OSError):
        words = Path(f"/proc/{pid}/cmdline").read_bytes()
    return f"{words.replace(bytes(1), b' ').decode(errors='replace').strip()[:100] or 'a process'} (pid {pid})"
