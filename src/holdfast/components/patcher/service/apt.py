# Written by Holdfast. Changes made here are shown as drift and undone by the next apply.
"""Packages: what apt would change, keeping the former versions, installing, and going back."""

import os
import re
import select
import shutil
import signal
import subprocess
import time
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from holdfast.host import files
from holdfast.model.updates import Update, read_updates

from .host import STATE, Data, Failed, load, run, save, say, unflushed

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
_FIELDS = {"source": "source:Package", "source_version": "source:Version", "name": "Package", "version": "Version"}


def installed() -> list[Data]:
    """Return every installed package with its source."""
    form = "\t".join(f"${{{field}}}" for field in ("db:Status-Status", *_FIELDS.values()))
    rows = (line.split("\t") for line in run("dpkg-query", "-W", "-f", f"{form}\n").splitlines())
    return [
        dict(zip(_FIELDS, row[1:], strict=True)) for row in rows if row[0] not in ("config-files", "not-installed")
    ]


def fetch_lists() -> None:
    """Fetch apt's lists. Raises Failed, also for a mirror that is away: old lists would read as "no updates"."""
    with unflushed("fetching") as cut:
        # So would empty ones, and apt fetches none anew while their index is the mirror's.
        for path in LISTS.glob("*_*") if cut else ():
            files.discard(path)
        _update()


def _update() -> None:
    end_s = time.monotonic() + LOCKED_S
    while True:
        try:
            run("apt-get", "update", "--quiet", "--error-on=any", timeout_s=LOCKED_S)
            return
        except Failed as error:
            # apt can wait for the lock of dpkg, but not for that of its lists.
            if "Could not get lock" not in str(error) or time.monotonic() > end_s:
                raise
        time.sleep(2)


def upgrades(*options: str) -> tuple[tuple[Update, ...], tuple[str, ...]]:
    """Return the newer versions of installed packages, and the names of those that apt keeps back. Raises Failed."""
    text = run("apt-get", "--simulate", "dist-upgrade", "--fix-broken", *options)
    held = re.search(r"kept back:\n((?: .*\n)+)", text)
    newer = tuple(each for each in read_updates(text.splitlines()) if each.old and each.new)
    return newer, tuple(held[1].split()) if held else ()


def resolve(pinned: Sequence[str]) -> tuple[Update, ...]:
    """Return all that changes when these versions are installed. Raises Failed."""
    return read_updates(run(*INSTALL, "--simulate", "--", *pinned).splitlines()) if pinned else ()


def prepare(updates: Sequence[Update]) -> None:
    """Download the new versions and keep the present ones, while the host still serves. Raises Failed."""
    if removed := [each.name for each in updates if not each.new]:
        raise Failed(f"the updates would remove {', '.join(removed)}; apt-mark hold PACKAGE leaves an update out")
    if updates:
        say("downloading the updates, and keeping the former versions")
        run(*INSTALL, "--download-only", "--", *(each.pinned for each in updates), timeout_s=DOWNLOAD_S)
    for each in updates:
        if each.old and not _kept(each).exists():
            _keep(each)


def _kept(update: Update) -> Path:
    return KEPT / f"{update.name}_{update.old}.deb".replace(":", "_")


def _keep(update: Update) -> None:
    draft = STATE / "download"
    shutil.rmtree(draft, ignore_errors=True)
    draft.mkdir()
    try:
        run("apt-get", "download", f"{update.name}={update.old}", cwd=draft, timeout_s=DOWNLOAD_S)
    except Failed:
        # Debian's archives drop a version when the next one comes. The tool needs Perl, so it comes only now.
        if not shutil.which("dpkg-repack"):
            run(*INSTALL, "--no-remove", "dpkg-repack", timeout_s=DOWNLOAD_S)
        run("nice", "dpkg-repack", "--tag=none", update.name, cwd=draft, timeout_s=DOWNLOAD_S)
    (package,) = draft.glob("*.deb")
    files.make_folder(KEPT)
    files.move(package, _kept(update))


def keep_only(updates: Sequence[Update]) -> None:
    """Remove the former versions of earlier runs."""
    for path in set(KEPT.glob("*.deb")) - set(map(_kept, updates)):
        path.unlink()


def recover() -> None:
    """Let dpkg take in the journal of a run that was cut off; until then apt refuses to work. Runs no script."""
    run("dpkg", "--set-selections", check=False)


def install(updates: Sequence[Update], back: bool, silence_s: float) -> None:
    """Bring packages to their new versions, or ``back`` to the former ones; safe to repeat. Raises Failed."""
    recover()
    # apt takes each package that it is given by name for one that the administrator wants to stay.
    automatic = load("automatic").get("names") or run("apt-mark", "showauto").split()
    save("automatic", {"names": automatic})
    if back:
        there = {each["name"] for each in installed()}
        former = [str(_kept(each)) for each in updates if each.old]
        added = [f"{each.name}-" for each in updates if not each.old and each.name in there]
        words = ("--allow-downgrades", "--allow-change-held-packages", "--", *former, *added)
    else:
        words = ("--no-remove", "--", *(each.pinned for each in updates))
    _install(words, silence_s)
    if names := [each.name for each in updates if (each.name in automatic if each.old else not back)]:
        run("apt-mark", "auto", *names)
    save("automatic", {})


def _install(words: Sequence[str], silence_s: float) -> None:
    """Have apt install. After a power cut a package may count as installed and have empty files. Raises Failed."""
    with unflushed("installing") as cut:
        if cut:
            say("the installation was cut off: it is made again")
            # apt reinstalls nothing that is only unpacked; and this fails for what is half installed.
            with suppress(Failed):
                _watch((*INSTALL, *words), silence_s)
        _watch((*INSTALL, *(("--reinstall",) if cut else ()), *words), silence_s)


def _watch(argv: Sequence[str], silence_s: float) -> None:
    """Run apt for as long as it makes progress. Raises Failed."""
    output, why = b"", "the installation failed"
    with subprocess.Popen(
        ("nice", *argv), stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, process_group=0
    ) as process:
        assert process.stdout
        while select.select([process.stdout], [], [], silence_s)[0]:
            if not (more := os.read(process.stdout.fileno(), 65536)):
                break
            output += more
        else:
            why = f"the installation was silent for {silence_s:g} s, and was ended"
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
    lines = output.decode(errors="replace").splitlines()
    print(*lines, sep="\n", flush=True)
    if process.returncode:
        recover()
        raise Failed("\n  ".join([why, *lines[-8:]]))
