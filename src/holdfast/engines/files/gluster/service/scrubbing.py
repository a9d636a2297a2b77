"""Schedule and run scrubs, which compare the bricks, and record their results."""

import errno
import os
import re
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager, suppress
from dataclasses import asdict, dataclass
from itertools import chain, islice
from pathlib import Path

from holdfast.host import commands, files, records
from holdfast.host.activity import DATA_STALL, StallWatch
from holdfast.host.errors import HostError
from holdfast.host.peers import query_peers, run_in_background
from holdfast.host.waiting import FOREVER, holds_within, polls

from . import comparison, handles
from .entries import last_served_at, walk
from .facts import PEERS_TIMEOUT_S, POLL_S, STATE_FOLDER, read_settings
from .fingerprints import SUSPECT, read_fingerprints
from .healing import is_paused
from .listings import Listings
from .volume import brick_hosts, read_brick_reachability
from .witness import WitnessRequest, ask_witness

UNIT = "holdfast-files-scrub.service"
# DUE_FILE is created when a scrub is requested, and removed when it ends. The file contains the cause.
DUE_FILE, REPORT_FILE = STATE_FOLDER / "scrub-due", STATE_FOLDER / "scrub.json"
# After an unclean stop, recent writes may be torn (only partly on the disk). TORN_SINCE_FILE says since when.
# DIFFERING_FILE lists the paths that still differed after the last scrub.
TORN_SINCE_FILE, DIFFERING_FILE = STATE_FOLDER / "scrub-since.json", STATE_FOLDER / "scrub-differing.json"
# The causes of a scrub. ROUTINE is a full scrub, weekly or started by hand. FIRST appears only in the report of a
# server's first scrub. RETRY compares the paths in DIFFERING_FILE again.
UNCLEAN_STOP, ROUTINE, FIRST, RETRY = "unclean stop", "routine", "first", "retry"
# Files that changed within this time before an unclean stop may be only partly on the disk. This is a wide margin,
# because the kernel writes everything within 35 s.
TORN_WITHIN_S = 600.0
FULL_SCRUB_INTERVAL_S, RETRY_S = 7 * 24 * 3600, 3600
MAX_LOGGED_PATHS = 20
# Each request for fingerprints starts a process on the other servers.
FINGERPRINT_BATCH_SIZE = 2000
# Matches one translator (a module of GlusterFS) in a client's configuration.
TRANSLATOR = re.compile(r"^volume (?P<name>\S+)\n\s+type (?P<type>\S+)\n.*?^end-volume\n", re.MULTILINE | re.DOTALL)
# The scrub mounts the volume with these options, so that its client heals a file only when asked to. Heals in the
# background would be missing from the report.
HEALER_OPTIONS = ("data-self-heal=on", "background-self-heal-count=0", "heal-wait-queue-length=0")
CLIENT_ARGV = ("glusterfs", "--fopen-keep-cache=off", "--log-file=/var/log/glusterfs/scrub.log", "--log-level=ERROR")
COMMAND_TIMEOUT_S = 120.0


@dataclass(frozen=True, slots=True)
class ScrubReport:
    """The result of the last scrub.

    - ``ended_at``: when it ended (Unix time).
    - ``cause``: why it ran.
    - ``healed``, ``differing``: how many files were healed, and how many still differ.
    - ``example``: the path of one file that still differs, or "".
    - ``full_at``: when the last scrub of all files ended. It is None in the reports of older Holdfast versions, whose
      scrubs always compared all files.
    """

    ended_at: float
    cause: str
    healed: int
    differing: int
    example: str
    full_at: float | None = None

    def last_full_at(self) -> float:
        """Return when the last scrub of all files ended (Unix time); 0 for never."""
        return self.ended_at if self.full_at is None else self.full_at


def last_report() -> ScrubReport | None:
    """Return the report of this server's last scrub; None before its first."""
    return records.read(ScrubReport, REPORT_FILE) if REPORT_FILE.exists() else None


def request(cause: str) -> None:
    """Record that a scrub is due, and start it. Does nothing with a single brick."""
    if len(read_settings().servers) > 1:
        if cause == UNCLEAN_STOP and due_cause() != UNCLEAN_STOP:
            records.write(TORN_SINCE_FILE, last_served_at(read_settings().brick_path) - TORN_WITHIN_S)
            files.replace(DUE_FILE, cause)
        elif not DUE_FILE.exists():
            files.replace(DUE_FILE, cause)
        commands.systemctl("start", "--no-block", UNIT, timeout_s=COMMAND_TIMEOUT_S)


def due_cause() -> str:
    """Return the cause of the requested scrub that has not ended yet; "" if there is none."""
    with suppress(FileNotFoundError):
        return DUE_FILE.read_text()
    return ""


def next_cause() -> str:
    """Return why a scrub should start now, or "" if none is needed.

    A scrub reads all bricks, so only the alphabetically first server runs the weekly scrub.
    """
    settings, report = read_settings(), last_report()
    if DUE_FILE.exists():
        return due_cause()
    last_full_at = report.last_full_at() if report else 0
    if settings.local_host == min(settings.servers) and time.time() - last_full_at > FULL_SCRUB_INTERVAL_S:
        return ROUTINE
    return RETRY if report and report.differing and time.time() - report.ended_at > RETRY_S else ""


def suspect_paths(mounts: comparison.Mounts, cause: str) -> Iterator[Path] | None:
    """Return the paths that a scrub for this cause must compare, or None for all paths. Raises OSError.

    After an unclean stop, these are the paths that changed recently on this brick. Entries that the brick lost
    entirely were already found before the brick started (`admission.py`). Other servers that stopped uncleanly check
    their own changes.
    """
    report = last_report()
    are_differing_paths_unknown = report and report.differing and not DIFFERING_FILE.exists()
    if cause not in (UNCLEAN_STOP, RETRY) or are_differing_paths_unknown:
        return None
    differing_paths = map(Path, records.read_or(list[str], DIFFERING_FILE, []))
    if cause == RETRY:
        return differing_paths
    changed_paths = _changed_since(mounts, records.read_or(float, TORN_SINCE_FILE, 0.0))
    return chain(differing_paths, select_suspects(mounts, changed_paths))


def _changed_since(mounts: comparison.Mounts, since_s: float) -> Iterator[Path]:
    """Yield the local paths changed since a Unix time."""
    local_mount = mounts.bricks[mounts.local_brick]
    return (Path(name).relative_to(local_mount) for name, changed_at in walk(local_mount) if changed_at >= since_s)


def list_all_paths(mounts: comparison.Mounts) -> Iterator[Path]:
    """Yield all paths of this server's brick, including its top."""
    local_mount = mounts.bricks[mounts.local_brick]
    yield Path()
    yield from (entry.relative_to(local_mount) for entry in handles.walk_entries(local_mount))


def select_suspects(mounts: comparison.Mounts, paths: Iterator[Path]) -> Iterator[Path]:
    """Yield the local paths that may differ between the bricks, and their children that some brick lacks."""
    local_mount = mounts.bricks[mounts.local_brick]
    while batch := list(islice(paths, FINGERPRINT_BATCH_SIZE)):
        sound_paths, listings = find_sound_paths(batch), Listings()
        for path in (path for path in batch if path not in sound_paths):
            if path.parts:
                yield path
            if comparison.read_version(local_mount / path, with_contents=False).kind == "directory":
                yield from comparison.list_children(mounts, listings, path, only_missing=True)


def find_sound_paths(paths: Sequence[Path]) -> set[Path]:
    """Return the paths that have the same fingerprint on all servers; none unless each server provides them."""
    settings = read_settings()
    request = WitnessRequest(settings.local_host, fingerprint_paths=tuple(map(str, paths)))

    def fetch_fingerprints(host: str) -> tuple[str, ...]:
        # This process reads its own brick, or `exit_on_stall` would see it only waiting.
        if host == settings.local_host:
            return tuple(read_fingerprints(settings.brick_path.resolve(), request.fingerprint_paths))
        return ask_witness(host, request).fingerprints

    answers, _ = query_peers(settings.servers, fetch_fingerprints)
    listings = [fingerprints for fingerprints in answers.values() if len(fingerprints) == len(paths)]
    if len(listings) < len(settings.servers):
        print(f"{len(paths)} entries are read through mounts, which is slower: a server sent no fingerprints")
        return set()
    rows = zip(paths, *listings, strict=True)
    return {path for path, *fingerprints in rows if len(set(fingerprints)) == 1 and SUSPECT not in fingerprints}


def summarize_scrubs() -> dict[str, object]:
    """Return the cause and age of a due scrub, and the last report with its age, for `status`."""
    summary: dict[str, object] = {}
    with suppress(FileNotFoundError):
        summary["due"] = {"cause": DUE_FILE.read_text(), "for_s": round(time.time() - DUE_FILE.stat().st_mtime)}
    if report := last_report():
        summary["last"] = asdict(report) | {"age_s": round(time.time() - report.ended_at)}
    return summary


def restore_handles() -> None:
    """Create the missing handles (GlusterFS's internal links) on this server's brick. This needs no other server."""
    with _mount_local_brick() as local_mount:
        for path in handles.restore(local_mount)[:MAX_LOGGED_PATHS]:
            print(f"handle restored: {path!a}")


def exit_on_stall() -> None:
    """Make this process exit once it has done no work for `DATA_STALL`. The scrub then stays due."""
    watch = StallWatch(os.getpid(), DATA_STALL)

    def watch_for_stall() -> None:
        for _ in polls(FOREVER, watch.interval_s):
            if watch.has_stalled():
                print(f"the scrub made no progress for {DATA_STALL.seconds:g} s", flush=True)
                # An orderly exit would wait for the reader threads that hang. systemd ends the processes that serve
                # the scrub's mounts.
                os._exit(1)

    run_in_background(watch_for_stall)


def scrub() -> None:
    """Compare and heal the bricks, and write the report. The scrub stays due while a brick is unreachable."""
    # Restore the handles first, because the scrubs of the other servers cannot read an entry that has no handle.
    restore_handles()
    if len(read_settings().servers) == 1:
        return
    if not holds_within(_are_all_bricks_ready, PEERS_TIMEOUT_S, POLL_S):
        print("the scrub is postponed: not all bricks are reachable")
        return
    cause = due_cause() or ROUTINE
    try:
        with _mount_all() as mounts:
            paths = suspect_paths(mounts, cause)
            suspects = select_suspects(mounts, list_all_paths(mounts)) if paths is None else paths
            healed_paths, differing_paths = comparison.scrub(mounts, suspects, throttle=paths is None)
        # The comparison reads this server's brick directly from the disk, so it does not notice if the local brick
        # process has ended.
        if differing_paths and not _are_all_bricks_ready():
            raise OSError(errno.ENOTCONN, "a brick is unreachable")
    except OSError as error:
        if error.errno != errno.ENOTCONN:
            raise
        print("the scrub is postponed: a brick became unreachable")
        return
    for label, listed_paths in {"healed": healed_paths, "still differs": differing_paths}.items():
        for path in listed_paths[:MAX_LOGGED_PATHS]:
            print(f"{label}: {path!a}")
    subject = "the bricks" if paths is None else "the suspect files"
    print(f"{subject} were compared: {len(healed_paths)} files were healed, {len(differing_paths)} still differ")
    record_result(cause, len(healed_paths), differing_paths, is_full=paths is None)


def record_result(cause: str, healed_count: int, differing_paths: list[str], is_full: bool) -> None:
    """Write the report of a scrub. A scrub that was requested meanwhile for an unclean stop stays due."""
    now, previous = time.time(), last_report()
    previous_full_at = previous.last_full_at() if previous else 0.0
    full_at = now if is_full else previous_full_at
    example = ascii(differing_paths[0]) if differing_paths else ""
    records.write(DIFFERING_FILE, differing_paths)
    # The first scrub runs while new bricks are still being filled, so its heals do not indicate bad disks.
    reported_cause = cause if previous else FIRST
    records.write(REPORT_FILE, ScrubReport(now, reported_cause, healed_count, len(differing_paths), example, full_at))
    if cause == UNCLEAN_STOP or due_cause() != UNCLEAN_STOP:
        files.remove(DUE_FILE)
        files.remove(TORN_SINCE_FILE)


def _are_all_bricks_ready() -> bool:
    settings = read_settings()
    reachable = {host for host, connected in read_brick_reachability().items() if connected}
    return reachable == brick_hosts() == settings.servers.keys() and not is_paused()


@contextmanager
def _mount_all() -> Iterator[comparison.Mounts]:
    """Mount each brick and the volume, using translators from GlusterFS's client configuration."""
    settings = read_settings()
    client_config = STATE_FOLDER / "vols" / settings.volume / f"{settings.volume}.tcp-fuse.vol"
    translators = list(TRANSLATOR.finditer(client_config.read_text()))
    clients = {match["name"]: match[0] for match in translators if match["type"] == "protocol/client"}
    replication = next(match for match in translators if match["type"] == "cluster/replicate")
    healer_options = [f"--xlator-option={replication['name']}.{option}" for option in HEALER_OPTIONS]
    with ExitStack() as stack:

        def mount_client(configuration: str, *options: str) -> Path:
            with tempfile.NamedTemporaryFile("w", buffering=1) as file:
                file.write(configuration)
                return stack.enter_context(_mount(*CLIENT_ARGV, f"--volfile={file.name}", *options))

        local_name = next(name for name, text in clients.items() if f"remote-host {settings.local_host}\n" in text)
        bricks = {name: mount_client(text) for name, text in clients.items() if name != local_name}
        bricks[local_name] = stack.enter_context(_mount_local_brick())
        volume = mount_client("".join((*clients.values(), replication[0])), *healer_options)
        yield comparison.Mounts(bricks, volume, local_name, settings.brick_path)


def _mount_local_brick() -> AbstractContextManager[Path]:
    return _mount("mount", "--bind", read_settings().brick_path)


@contextmanager
def _mount(*command: str | Path) -> Iterator[Path]:
    """Run a mount command with a new mount point as its last argument. The mount follows no links."""
    # Do not use TemporaryDirectory here. If the unmount failed, its cleanup would delete the uploads.
    mount_point = Path(tempfile.mkdtemp())
    with ExitStack() as stack:
        stack.callback(mount_point.rmdir)
        _run(*command, mount_point)
        stack.callback(_run, "umount", "--lazy", mount_point)
        _run("mount", "-o", "remount,bind,nosymfollow,nodev,nosuid,noexec", mount_point)
        yield mount_point


def _run(*argv: str | Path) -> None:
    # The output is not captured, because a client that goes into the background would keep the pipes open.
    if not (result := commands.run(argv, COMMAND_TIMEOUT_S, stdout=None, stderr=None)).ok:
        raise HostError(f"cannot scrub the bricks: {result.failure}")
