"""When the bricks are compared (a scrub), and what came of it."""

import errno
import re
import tempfile
import time
from collections.abc import Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager, suppress
from dataclasses import asdict, dataclass
from pathlib import Path

from holdfast.host import commands, files, records
from holdfast.host.errors import Failed
from holdfast.host.waiting import holds_within

from . import comparison, handles
from .facts import PEERS_TIMEOUT_S, POLL_S, STATE, facts
from .healing import is_paused
from .volume import brick_hosts, reached

UNIT = "holdfast-files-scrub.service"
# There from when a scrub is due until one has ended; it says why.
DUE, REPORT = STATE / "scrub-due", STATE / "scrub.json"
UNCLEAN, ROUTINE, FIRST = "unclean stop", "routine", "first"
EVERY_S, RETRY_S = 7 * 24 * 3600, 3600
NAMED = 20
TRANSLATOR = re.compile(r"^volume (\S+)\n\s+type (\S+)\n.*?^end-volume\n", re.MULTILINE | re.DOTALL)
# It heals what it is asked to, and nothing on the side: that would go unreported.
HEALER = ("data-self-heal=on", "background-self-heal-count=0", "heal-wait-queue-length=0")
CLIENT = ("glusterfs", "--fopen-keep-cache=off", "--log-file=/var/log/glusterfs/scrub.log", "--log-level=ERROR")
COMMAND_TIMEOUT_S = 120.0


@dataclass(frozen=True, slots=True)
class Report:
    """The last scrub: when it ended (Unix time), why it ran, how many files were healed and how many still differ."""

    ended_at: float
    cause: str
    healed: int
    differing: int
    example: str


def last_report() -> Report | None:
    """Return what the last scrub of this server found; None before its first."""
    return records.read(Report, REPORT) if REPORT.exists() else None


def request(cause: str) -> None:
    """Note that a scrub is due, and start it. A single brick has nothing to be compared with."""
    if len(facts().servers) > 1:
        if cause == UNCLEAN or not DUE.exists():
            files.replace(DUE, cause)
        commands.systemctl("start", "--no-block", UNIT, timeout_s=COMMAND_TIMEOUT_S)


def is_due() -> bool:
    """Tell whether this server should scrub now. A scrub reads all bricks, so only one does the weekly one."""
    known, report = facts(), last_report()
    age_s = time.time() - (report.ended_at if report else 0)
    retry = bool(report and report.differing) and age_s > RETRY_S
    return DUE.exists() or retry or (known.own == min(known.servers) and age_s > EVERY_S)


def progress() -> dict[str, object]:
    """Return for `status` why and for how long a scrub is due, and the last report with its age."""
    found: dict[str, object] = {}
    with suppress(FileNotFoundError):
        found["due"] = {"cause": DUE.read_text(), "for_s": round(time.time() - DUE.stat().st_mtime)}
    if report := last_report():
        found["last"] = asdict(report) | {"age_s": round(time.time() - report.ended_at)}
    return found


def restore_handles() -> None:
    """Give every entry of this server's brick its handle. It reads no contents, and needs no other server."""
    with _own_brick() as own:
        for path in handles.restore(own)[:NAMED]:
            print(f"handle restored: {path!a}")


def scrub() -> None:
    """Compare and heal the bricks, and write the report. While one is out of reach the scrub stays due."""
    # First of all: the scrubs of the other servers cannot read an entry without its handle.
    restore_handles()
    if len(facts().servers) == 1:
        return
    if not holds_within(_all_are_there, PEERS_TIMEOUT_S, POLL_S):
        print("the scrub is postponed: not all bricks are in reach")
        return
    try:
        with _mounted() as mounts:
            healed, differing = comparison.scrub(mounts)
        # This server's brick is read without the engine, so the comparison does not notice when it is not served.
        if differing and not _all_are_there():
            raise OSError(errno.ENOTCONN, "a brick is out of reach")
    except OSError as error:
        if error.errno != errno.ENOTCONN:
            raise
        print("the scrub is postponed: a brick went out of reach")
        return
    for word, paths in {"healed": healed, "still differs": differing}.items():
        for path in paths[:NAMED]:
            print(f"{word}: {path!a}")
    print(f"the bricks were compared: {len(healed)} files were healed, {len(differing)} still differ")
    # The first one meets new bricks that are still being filled, which says nothing of the disks.
    cause = FIRST if not REPORT.exists() else DUE.read_text() if DUE.exists() else ROUTINE
    report = Report(time.time(), cause, len(healed), len(differing), ascii(differing[0]) if differing else "")
    records.write(REPORT, report)
    files.remove(DUE)


def _all_are_there() -> bool:
    known = facts()
    near = {host for host, connected in reached().items() if connected}
    return near == brick_hosts() == known.servers.keys() and not is_paused()


@contextmanager
def _mounted() -> Iterator[comparison.Mounts]:
    """Mount each brick and the volume, from the parts of the configuration that the engine gives its clients."""
    known = facts()
    parts = list(TRANSLATOR.finditer((STATE / "vols" / known.volume / f"{known.volume}.tcp-fuse.vol").read_text()))
    clients = {each[1]: each[0] for each in parts if each[2] == "protocol/client"}
    replication = next(each for each in parts if each[2] == "cluster/replicate")
    healer = [f"--xlator-option={replication[1]}.{each}" for each in HEALER]
    with ExitStack() as stack:

        def remote(configuration: str, *options: str) -> Path:
            with tempfile.NamedTemporaryFile("w", buffering=1) as file:
                file.write(configuration)
                return stack.enter_context(_mount(*CLIENT, f"--volfile={file.name}", *options))

        own = next(name for name, text in clients.items() if f"remote-host {known.own}\n" in text)
        bricks = {name: remote(text) for name, text in clients.items() if name != own}
        bricks[own] = stack.enter_context(_own_brick())
        volume = remote("".join((*clients.values(), replication[0])), *healer)
        yield comparison.Mounts(bricks, volume, own, Path(known.copy))


def _own_brick() -> AbstractContextManager[Path]:
    return _mount("mount", "--bind", facts().copy)


@contextmanager
def _mount(*command: str) -> Iterator[Path]:
    """Mount something in a new place, which the command gets as its last word. No link is followed there."""
    # Never a TemporaryDirectory: if it were still mounted, its removal would delete the uploads.
    place = Path(tempfile.mkdtemp())
    with ExitStack() as stack:
        stack.callback(place.rmdir)
        _run(*command, place)
        stack.callback(_run, "umount", "--lazy", place)
        _run("mount", "-o", "remount,bind,nosymfollow,nodev,nosuid,noexec", place)
        yield place


def _run(*argv: str | Path) -> None:
    # No pipes: a client that goes to the background would keep them open.
    if not (done := commands.run(argv, COMMAND_TIMEOUT_S, stdout=None, stderr=None)).ok:
        raise Failed(f"cannot scrub the bricks: {done.failure}")
