"""Packages: what apt would change, keeping the former versions, installing, and going back."""

import os
import re
import select
import shutil
import signal
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from holdfast.host import commands, files
from holdfast.host.errors import Failed
from holdfast.host.waiting import FOREVER, polls
from holdfast.model.updates import Update, read_updates

from .state import COMMAND_TIMEOUT_S, STATE, forget, load, save, say, unflushed

KEPT, LISTS = STATE / "former", Path("/var/lib/apt/lists")
# needrestart's hook would restart sshd after every step, until systemd gives it up.
ENVIRONMENT = {"DEBIAN_FRONTEND": "noninteractive", "NEEDRESTART_SUSPEND": "1", "LC_ALL": "C.UTF-8"}
LOCKED_S, DOWNLOAD_S = 300.0, 3600.0
INSTALL = (
    *("apt-get", "install", "--quiet", "--yes", "--no-install-recommends"),
    *("-o", f"DPkg::Lock::Timeout={LOCKED_S:.0f}", "-o", "APT::Cmd::Pattern-Only=true"),
    *("-o", "Dpkg::Options::=--force-confdef", "-o", "Dpkg::Options::=--force-confold"),
    # With a terminal of its own, dpkg would leave the process group that is ended when it hangs.
    *("-o", "Dpkg::Use-Pty=0"),
)
BOOT = Path("/boot")
_KERNEL = re.compile(r"linux-image-(\d\S*?)(?:-unsigned)?")
_FAILED_SOURCE = re.compile(r"^Err:\d+ (\S+) (\S+)", re.MULTILINE)
_QUERY = "${db:Status-Status}\t${source:Package}\t${source:Version}\t${Package}\t${Version}\n"


class Installed(NamedTuple):
    """An installed package, and the source package that it was built from."""

    source: str
    source_version: str
    name: str
    version: str


def installed() -> list[Installed]:
    """Return every installed package. Raises Failed."""
    lines = commands.output(("dpkg-query", "-W", "-f", _QUERY), COMMAND_TIMEOUT_S).splitlines()
    rows = (line.split("\t") for line in lines)
    return [Installed(*fields) for status, *fields in rows if status not in ("config-files", "not-installed")]


def fetch_lists() -> tuple[str, ...]:
    """Fetch apt's lists; return the sources of others than Debian that have failed, which hold up no update.

    Raises Failed for a mirror of Debian that is away: old lists would read as "no updates".
    """
    with unflushed("fetching") as cut:
        # So would empty ones, and apt fetches none again while their index is the mirror's.
        for path in LISTS.glob("*_*") if cut else ():
            files.discard(path)
        # apt can wait for the lock of dpkg, but not for that of its lists.
        for _ in polls(LOCKED_S, interval_s=2.0):
            done = commands.run(("apt-get", "update", "--quiet", "--error-on=any"), LOCKED_S)
            if done.ok or "Could not get lock" not in done.failure:
                break
        known = ("apt-get", "indextargets", "--format", "$(REPO_URI)", "Origin: Debian")
        debian = () if done.ok else commands.output(known, COMMAND_TIMEOUT_S).split()
        if not (skipped := failed_vendors(done.stdout, debian)):
            done.checked()
        return skipped


def failed_vendors(said: str, debian: Sequence[str]) -> tuple[str, ...]:
    """Return the sources that ``apt-get update`` says have failed; none if one of them is, or may be, Debian's.

    ``debian``: the addresses from which lists of Debian have come.
    """
    failed = _FAILED_SOURCE.findall(said)
    own = {each.rstrip("/") for each in debian}
    if not own or any(uri.rstrip("/") in own or "-security" in suite for uri, suite in failed):
        return ()
    return tuple(sorted({uri for uri, _ in failed}))


def upgrades(*options: str) -> tuple[tuple[Update, ...], tuple[str, ...]]:
    """Return the newer versions of installed packages, and the names of those that apt keeps back. Raises Failed."""
    text = commands.output(("apt-get", "--simulate", "dist-upgrade", "--fix-broken", *options), COMMAND_TIMEOUT_S)
    held = re.search(r"kept back:\n((?: .*\n)+)", text)
    newer = tuple(each for each in read_updates(text.splitlines()) if each.old and each.new)
    return newer, tuple(held[1].split()) if held else ()


def resolve(pinned: Sequence[str]) -> tuple[Update, ...]:
    """Return all that changes when these versions are installed. Raises Failed."""
    text = commands.output((*INSTALL, "--simulate", "--", *pinned), COMMAND_TIMEOUT_S) if pinned else ""
    return read_updates(text.splitlines())


def feasible(updates: tuple[Update, ...]) -> tuple[Update, ...]:
    """Return these updates, less those that would remove a package or bring a kernel without room. Raises Failed."""
    with suppress(Failed):
        _require_feasible(updates)
        return updates
    pinned = []
    for each in (each for each in updates if each.old and each.new):
        try:
            _require_feasible(resolve([each.pinned]))
            pinned.append(each.pinned)
        except Failed as error:
            say(f"leaving out {each.name}: {error}")
    return resolve(pinned)


def _require_feasible(updates: Sequence[Update]) -> None:
    if removed := [each.name for each in updates if not each.new]:
        raise Failed(f"the updates would remove {', '.join(removed)}; apt-mark hold PACKAGE leaves an update out")
    if any(_KERNEL.fullmatch(each.name) and not each.old for each in updates):
        recover()
        make_room_for_kernel()


def prepare(updates: Sequence[Update]) -> None:
    """Download the new versions and keep the present ones, while the host still serves. Raises Failed."""
    _require_feasible(updates)
    recover()
    if updates:
        say("downloading the updates, and keeping the former versions")
        commands.output((*INSTALL, "--download-only", "--", *(each.pinned for each in updates)), DOWNLOAD_S)
    for each in updates:
        if each.old and not _kept(each).exists():
            _keep(each)


def make_room_for_kernel() -> None:
    """Remove old kernels, as unattended-upgrades would. Raises Failed if another one does not fit even so."""
    automatic = commands.output(("apt-mark", "showauto"), COMMAND_TIMEOUT_S).split()
    names = [each.name for each in installed()]
    if old := [each for each in old_kernels(names, os.uname().release) if each in automatic]:
        say(f"removing old kernels: {', '.join(old)}")
        purge = ("apt-get", "purge", "--quiet", "--yes", "-o", f"DPkg::Lock::Timeout={LOCKED_S:.0f}", "--", *old)
        # What depends on one, such as the package that brings new kernels, must not go with it.
        if commands.output((*purge[:2], "--simulate", *purge[2:]), COMMAND_TIMEOUT_S).count("\nPurg ") == len(old):
            commands.output(purge, DOWNLOAD_S)
    # The new initrd is there twice for a moment.
    needed = 2 * sum(each.stat().st_size for each in BOOT.glob(f"*-{os.uname().release}"))
    if (free := shutil.disk_usage(BOOT).free) < needed:
        raise Failed(f"a new kernel needs {needed >> 20} MB in {BOOT}, and {free >> 20} MB are free: make room there")


def old_kernels(packages: Sequence[str], running: str) -> list[str]:
    """Return the packages of all kernels but the running one and the newest other one."""
    others = [each for each in packages if (found := _KERNEL.fullmatch(each)) and found[1] != running]
    return sorted(others, key=lambda name: list(map(int, re.findall(r"\d+", name))))[:-1]


def _kept(update: Update) -> Path:
    return KEPT / f"{update.name}_{update.old}.deb".replace(":", "_")


def _keep(update: Update) -> None:
    draft = STATE / "download"
    shutil.rmtree(draft, ignore_errors=True)
    draft.mkdir()
    if not commands.run(("apt-get", "download", f"{update.name}={update.old}"), DOWNLOAD_S, cwd=draft).ok:
        # Debian's archives drop a version when the next one comes. The tool needs Perl, so it comes only now.
        if not shutil.which("dpkg-repack"):
            commands.output((*INSTALL, "--no-remove", "dpkg-repack"), DOWNLOAD_S)
        commands.output(("nice", "dpkg-repack", "--tag=none", update.name), DOWNLOAD_S, cwd=draft)
    (package,) = draft.glob("*.deb")
    files.make_folder(KEPT)
    files.move(package, _kept(update))


def keep_only(updates: Sequence[Update]) -> None:
    """Remove the former versions of earlier runs, and downloads that newer ones have replaced."""
    commands.run(("apt-get", "autoclean"), COMMAND_TIMEOUT_S)
    for path in set(KEPT.glob("*.deb")) - set(map(_kept, updates)):
        path.unlink()


def recover() -> None:
    """Let dpkg take in the journal of a run that was cut off; until then apt refuses to work. Runs no script."""
    commands.run(("dpkg", "--set-selections"), COMMAND_TIMEOUT_S)


def install(updates: Sequence[Update], back: bool, silence_s: float) -> None:
    """Bring packages to their new versions, or ``back`` to the former ones; safe to repeat. Raises Failed."""
    recover()
    # apt takes each package that it is given by name for one that the administrator wants to stay.
    saved = load(dict[str, list[str]], "automatic") or {}
    automatic = saved.get("names") or commands.output(("apt-mark", "showauto"), COMMAND_TIMEOUT_S).split()
    save("automatic", {"names": automatic})
    if back:
        there = {each.name for each in installed()}
        former = [str(_kept(each)) for each in updates if each.old]
        added = [f"{each.name}-" for each in updates if not each.old and each.name in there]
        words = ("--allow-downgrades", "--allow-change-held-packages", "--", *former, *added)
    else:
        words = ("--no-remove", "--", *(each.pinned for each in updates))
    _install(words, silence_s)
    if names := [each.name for each in updates if (each.name in automatic if each.old else not back)]:
        commands.output(("apt-mark", "auto", *names), COMMAND_TIMEOUT_S)
    forget("automatic")


def _install(words: Sequence[str], silence_s: float) -> None:
    """Have apt install. After a power cut a package may count as installed and have empty files. Raises Failed."""
    with unflushed("installing") as cut:
        if cut:
            say("the installation was cut off: repeating it")
            # apt reinstalls nothing that is only unpacked; and this fails for what is half installed.
            with suppress(Failed):
                _watch((*INSTALL, *words), silence_s)
        _watch((*INSTALL, *(("--reinstall",) if cut else ()), *words), silence_s)


def _watch(argv: Sequence[str], silence_s: float) -> None:
    """Run apt for as long as it makes progress: only silence times out. Raises Failed."""
    output, why = b"", "the installation failed"
    with commands.started(("nice", *argv), FOREVER, stderr=commands.STDOUT, process_group=0) as process:
        assert process.stdout
        while select.select([process.stdout], [], [], silence_s)[0]:
            if not (more := os.read(process.stdout.fileno(), 65536)):
                break
            output += more
        else:
            why = f"the installation was silent for {silence_s:g} s, and was ended"
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
        process.wait()
    lines = output.decode(errors="replace").splitlines()
    print(*lines, sep="\n", flush=True)
    if process.returncode:
        recover()
        raise Failed("\n  ".join([why, *lines[-8:]]))
