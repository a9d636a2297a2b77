"""Run apt: list updates, save the former versions, install, and roll back."""

import os
import re
import select
import shutil
import signal
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from holdfast.features.patch.types import Update, read_updates
from holdfast.host import commands, files
from holdfast.host.errors import HostError
from holdfast.host.waiting import FOREVER, polls

from .state import (
    COMMAND_TIMEOUT_S,
    STATE_FOLDER,
    flush_afterwards,
    load_state,
    log_progress,
    remove_state,
    save_state,
)

ROLLBACK_FOLDER, APT_LISTS = STATE_FOLDER / "former", Path("/var/lib/apt/lists")
# needrestart's hook would restart sshd after every step, until systemd's start limit is hit.
ENVIRONMENT = {"DEBIAN_FRONTEND": "noninteractive", "NEEDRESTART_SUSPEND": "1", "LC_ALL": "C.UTF-8"}
LOCK_TIMEOUT_S, DOWNLOAD_TIMEOUT_S = 300.0, 3600.0
INSTALL_ARGV = (
    *("apt-get", "install", "--quiet", "--yes", "--no-install-recommends"),
    *("-o", f"DPkg::Lock::Timeout={LOCK_TIMEOUT_S:.0f}", "-o", "APT::Cmd::Pattern-Only=true"),
    *("-o", "Dpkg::Options::=--force-confdef", "-o", "Dpkg::Options::=--force-confold"),
    # Keep dpkg in apt's process group, which is killed if the installation hangs. A pseudo-terminal would detach it.
    *("-o", "Dpkg::Use-Pty=0"),
)
BOOT = Path("/boot")
_KERNEL = re.compile(r"linux-image-(\d\S*?)(?:-unsigned)?")
_FAILED_SOURCE = re.compile(r"^Err:\d+ (\S+) (\S+)", re.MULTILINE)
_DPKG_QUERY_FORMAT = "${db:Status-Status}\t${source:Package}\t${source:Version}\t${Package}\t${Version}\n"


class InstalledPackage(NamedTuple):
    """An installed package, and the source package that it was built from."""

    source: str
    source_version: str
    name: str
    version: str


def list_installed() -> list[InstalledPackage]:
    """Return every installed package. Raises HostError."""
    lines = commands.output(("dpkg-query", "-W", "-f", _DPKG_QUERY_FORMAT), COMMAND_TIMEOUT_S).splitlines()
    rows = (line.split("\t") for line in lines)
    return [InstalledPackage(*fields) for status, *fields in rows if status not in ("config-files", "not-installed")]


def fetch_lists() -> tuple[str, ...]:
    """Update apt's lists; return the third-party sources that failed. Their failure does not block patching.

    Raises HostError if a Debian mirror is unreachable: stale lists would look like "no updates".
    """
    with flush_afterwards("fetching") as was_interrupted:
        # A power cut may leave empty lists. Delete them, or apt would keep them until the mirror's index changes.
        if was_interrupted:
            for path in APT_LISTS.glob("*_*"):
                files.discard(path)
        # apt can wait for dpkg's lock, but not for the lock on its lists, so retry here.
        for _ in polls(LOCK_TIMEOUT_S, interval_s=2.0):
            result = commands.run(("apt-get", "update", "--quiet", "--error-on=any"), LOCK_TIMEOUT_S)
            if result.ok or "Could not get lock" not in result.failure:
                break
        list_debian_argv = ("apt-get", "indextargets", "--format", "$(REPO_URI)", "Origin: Debian")
        debian_sources = () if result.ok else commands.output(list_debian_argv, COMMAND_TIMEOUT_S).split()
        skipped_sources = failed_third_party_sources(result.stdout, debian_sources)
        if not skipped_sources:
            result.stdout_or_raise()
        return skipped_sources


def failed_third_party_sources(stdout: str, debian_sources: Sequence[str]) -> tuple[str, ...]:
    """Return the third-party sources that failed, according to the output of ``apt-get update``.

    The result is empty if one of the failed sources is, or may be, Debian's own. ``debian_sources`` are the URIs from
    which Debian's lists were fetched before.
    """
    failed_sources = _FAILED_SOURCE.findall(stdout)
    debian_uris = {uri.rstrip("/") for uri in debian_sources}
    has_debian_failed = any(uri.rstrip("/") in debian_uris or "-security" in suite for uri, suite in failed_sources)
    if has_debian_failed or not debian_uris:
        return ()
    return tuple(sorted({uri for uri, _ in failed_sources}))


def find_upgrades(*options: str) -> tuple[tuple[Update, ...], tuple[str, ...]]:
    """Return the newer versions of installed packages, and the names of those that apt holds back.

    Raises HostError.
    """
    text = commands.output(("apt-get", "--simulate", "dist-upgrade", "--fix-broken", *options), COMMAND_TIMEOUT_S)
    held_match = re.search(r"kept back:\n((?: .*\n)+)", text)
    upgrades = tuple(update for update in read_updates(text.splitlines()) if update.old and update.new)
    held_names = tuple(held_match[1].split()) if held_match else ()
    return upgrades, held_names


def resolve_changes(versions: Sequence[str]) -> tuple[Update, ...]:
    """Return all package changes that installing ``versions`` (``name=version``) would cause. Raises HostError."""
    text = commands.output((*INSTALL_ARGV, "--simulate", "--", *versions), COMMAND_TIMEOUT_S) if versions else ""
    return read_updates(text.splitlines())


def filter_feasible(updates: tuple[Update, ...]) -> tuple[Update, ...]:
    """Return the updates that remove no package and need no more space in /boot than is free. Raises HostError."""
    with suppress(HostError):
        _require_feasible(updates)
        return updates
    versions = []
    for update in (update for update in updates if update.old and update.new):
        try:
            _require_feasible(resolve_changes([update.apt_argument]))
            versions.append(update.apt_argument)
        except HostError as error:
            log_progress(f"leaving out {update.name}: {error}")
    return resolve_changes(versions)


def _require_feasible(updates: Sequence[Update]) -> None:
    """Raise HostError if the updates remove a package, or if a new kernel does not fit.

    If the updates add a kernel, old kernels are removed to make room for it.
    """
    if removed_names := [update.name for update in updates if not update.new]:
        raise HostError(
            f"the updates would remove {', '.join(removed_names)}; to skip an update, run apt-mark hold PACKAGE"
        )
    if any(_KERNEL.fullmatch(update.name) and not update.old for update in updates):
        recover_dpkg()
        free_space_for_kernel()


def prepare(updates: Sequence[Update]) -> None:
    """Download the new versions and save the installed ones, while the host is still in service. Raises HostError."""
    _require_feasible(updates)
    recover_dpkg()
    if updates:
        log_progress("downloading the updates, and saving the installed versions for a rollback")
        commands.output(
            (*INSTALL_ARGV, "--download-only", "--", *(update.apt_argument for update in updates)), DOWNLOAD_TIMEOUT_S
        )
    for update in updates:
        if update.old and not _rollback_package_path(update).exists():
            _save_rollback_package(update)


def free_space_for_kernel() -> None:
    """Remove old kernels, as unattended-upgrades would. Raises HostError if a new kernel still does not fit."""
    automatic_names = commands.output(("apt-mark", "showauto"), COMMAND_TIMEOUT_S).split()
    names = [package.name for package in list_installed()]
    if removable_kernels := [name for name in old_kernels(names, os.uname().release) if name in automatic_names]:
        log_progress(f"removing old kernels: {', '.join(removable_kernels)}")
        arguments = ("--quiet", "--yes", "-o", f"DPkg::Lock::Timeout={LOCK_TIMEOUT_S:.0f}", "--", *removable_kernels)
        # Purge only if no dependent package, such as the kernel metapackage, would be removed too.
        simulation = commands.output(("apt-get", "purge", "--simulate", *arguments), COMMAND_TIMEOUT_S)
        if simulation.count("\nPurg ") == len(removable_kernels):
            commands.output(("apt-get", "purge", *arguments), DOWNLOAD_TIMEOUT_S)
    # Allow twice the size of the running kernel's files, because the new initrd briefly exists twice.
    needed_bytes = 2 * sum(path.stat().st_size for path in BOOT.glob(f"*-{os.uname().release}"))
    if (free_bytes := shutil.disk_usage(BOOT).free) < needed_bytes:
        raise HostError(
            f"a new kernel needs {needed_bytes // 2**20} MB in {BOOT}, and {free_bytes // 2**20} MB are free: "
            "free some space there"
        )


def old_kernels(packages: Sequence[str], running_release: str) -> list[str]:
    """Return the kernel packages, except the running kernel and the newest other one."""
    other_kernels = [
        package for package in packages if (match := _KERNEL.fullmatch(package)) and match[1] != running_release
    ]
    oldest_first = sorted(other_kernels, key=lambda name: [int(number) for number in re.findall(r"\d+", name)])
    return oldest_first[:-1]


def _rollback_package_path(update: Update) -> Path:
    return ROLLBACK_FOLDER / f"{update.name}_{update.old}.deb".replace(":", "_")


def _save_rollback_package(update: Update) -> None:
    download_dir = STATE_FOLDER / "download"
    shutil.rmtree(download_dir, ignore_errors=True)
    download_dir.mkdir()
    download_argv = ("apt-get", "download", f"{update.name}={update.old}")
    if not commands.run(download_argv, DOWNLOAD_TIMEOUT_S, cwd=download_dir).ok:
        # Debian's archives drop superseded versions, so rebuild the package from its installed files. dpkg-repack
        # needs Perl, so it is installed only on demand.
        if not shutil.which("dpkg-repack"):
            commands.output((*INSTALL_ARGV, "--no-remove", "dpkg-repack"), DOWNLOAD_TIMEOUT_S)
        commands.output(("nice", "dpkg-repack", "--tag=none", update.name), DOWNLOAD_TIMEOUT_S, cwd=download_dir)
    (package,) = download_dir.glob("*.deb")
    files.make_folder(ROLLBACK_FOLDER)
    files.move(package, _rollback_package_path(update))


def prune_rollback_packages(updates: Sequence[Update]) -> None:
    """Remove obsolete downloads, and all saved packages except those needed to roll back ``updates``."""
    commands.run(("apt-get", "autoclean"), COMMAND_TIMEOUT_S)
    for path in set(ROLLBACK_FOLDER.glob("*.deb")) - set(map(_rollback_package_path, updates)):
        path.unlink()


def recover_dpkg() -> None:
    """Make dpkg apply the status changes left by an interrupted run; until then apt refuses to work.

    ``dpkg --set-selections`` with empty input has this effect and no other. In particular, it runs no package script.
    """
    commands.run(("dpkg", "--set-selections"), COMMAND_TIMEOUT_S)


def install(updates: Sequence[Update], is_rollback: bool, silence_timeout_s: float) -> None:
    """Install the new versions, or with ``is_rollback`` the former ones; safe to repeat. Raises HostError."""
    recover_dpkg()
    # apt marks every package named on its command line as manually installed, so save the "automatic" marks.
    saved_marks = load_state(dict[str, list[str]], "automatic") or {}
    automatic_names = saved_marks.get("names") or commands.output(("apt-mark", "showauto"), COMMAND_TIMEOUT_S).split()
    save_state("automatic", {"names": automatic_names})
    if is_rollback:
        installed_names = {package.name for package in list_installed()}
        former_packages = [str(_rollback_package_path(update)) for update in updates if update.old]
        # A trailing "-" makes `apt-get install` remove the package.
        removals = [f"{update.name}-" for update in updates if not update.old and update.name in installed_names]
        arguments = ("--allow-downgrades", "--allow-change-held-packages", "--", *former_packages, *removals)
    else:
        arguments = ("--no-remove", "--", *(update.apt_argument for update in updates))
    _run_install(arguments, silence_timeout_s)
    # Restore the marks. A package that the updates have added is a dependency, so it is marked as automatic too.
    names = [update.name for update in updates if update.old and update.name in automatic_names]
    names += [update.name for update in updates if not update.old and not is_rollback]
    if names:
        commands.output(("apt-mark", "auto", *names), COMMAND_TIMEOUT_S)
    remove_state("automatic")


def _run_install(arguments: Sequence[str], silence_timeout_s: float) -> None:
    """Run ``apt-get install``. Reinstall after a power cut, which can leave empty files. Raises HostError."""
    with flush_afterwards("installing") as was_interrupted:
        if was_interrupted:
            log_progress("the installation was interrupted: repeating it")
            # --reinstall skips packages that are only unpacked, so a plain installation finishes those first. It
            # fails if a package is half installed, which the reinstallation below repairs.
            with suppress(HostError):
                _run_apt((*INSTALL_ARGV, *arguments), silence_timeout_s)
            arguments = ("--reinstall", *arguments)
        _run_apt((*INSTALL_ARGV, *arguments), silence_timeout_s)


def _run_apt(argv: Sequence[str], silence_timeout_s: float) -> None:
    """Run apt, and kill it if it prints nothing for ``silence_timeout_s``. Raises HostError."""
    output, reason = b"", "the installation failed"
    with commands.spawn(("nice", *argv), FOREVER, stderr=commands.STDOUT, process_group=0) as process:
        assert process.stdout
        while select.select([process.stdout], [], [], silence_timeout_s)[0]:
            if not (chunk := os.read(process.stdout.fileno(), 65536)):
                break
            output += chunk
        else:
            reason = f"the installation printed nothing for {silence_timeout_s:g} s and was killed"
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
        process.wait()
    lines = output.decode(errors="replace").splitlines()
    print(*lines, sep="\n", flush=True)
    if process.returncode:
        recover_dpkg()
        raise HostError("\n  ".join([reason, *lines[-8:]]))
