"""The one way to run a command: with a timeout, at which it is killed with all that it has started.

`run` returns how a command ended, `output` insists on success, `pipe` joins two, and `started` is for a command that
is read or fed while it runs. A command reads nothing from our standard input unless it is told to.
A command whose run time grows with the data gets a `Stall` in the place of its timeout.
"""

import math
import os
import pwd
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import IO, Any, NamedTuple, TypedDict, Unpack

from holdfast.host.activity import Stall, StallWatch, process_tree
from holdfast.host.errors import Failed, TimedOut

# The exit codes of timeout(1) and of the shell.
TIMED_OUT, NOT_FOUND = 124, 127
PIPE, DEVNULL, STDOUT = subprocess.PIPE, subprocess.DEVNULL, subprocess.STDOUT
# Python starts within this time on a server of usual speed, with room to spare.
USUAL_START_S = 0.05
# A timeout is stretched this many times at the most: every wait has an end.
MAX_SLOWNESS = 20.0
# A process that hangs on a dead disk or mount does not even end by SIGKILL.
REAP_TIMEOUT_S = 2.0

Argv = Sequence[str | Path]
# Seconds in all, or seconds without work.
Limit = float | Stall
# One of `PIPE`, `DEVNULL` and `STDOUT`, an open file, or None for our own stream.
Stream = int | IO[Any] | None


class Options(TypedDict, total=False):
    """As for `subprocess.Popen`. Unless given, ``stdin`` is empty, and ``stdout`` and ``stderr`` are captured."""

    stdin: Stream
    stdout: Stream
    stderr: Stream
    env: Mapping[str, str] | None
    cwd: str | Path | None
    start_new_session: bool
    process_group: int | None


class Result(NamedTuple):
    """How a command ended, and what was captured of its output."""

    program: str
    exit_code: int
    stdout: str = ""
    stderr: str = ""

    @property
    def ok(self) -> bool:
        """Whether it succeeded."""
        return self.exit_code == 0

    @property
    def timed_out(self) -> bool:
        """Whether it was killed at its timeout, so that it has answered nothing."""
        return self.exit_code == TIMED_OUT

    @property
    def failure(self) -> str:
        """How it failed, in one line. Arguments are left out: they may be SQL, or a stranger's text."""
        last = " / ".join((self.stderr.strip() or self.stdout.strip()).splitlines()[-6:])
        return f"{self.program}: exit code {self.exit_code}" + (f": {last}" if last else "")

    def as_text(self) -> "Result":
        """Return it with all lines ending as on Unix. Readers of probes expect that, also of HTTP headers."""
        stdout, stderr = (each.replace("\r\n", "\n").replace("\r", "\n") for each in (self.stdout, self.stderr))
        return self._replace(stdout=stdout, stderr=stderr)

    def checked(self) -> str:
        """Return the standard output. Raises TimedOut, or Failed for any other failure."""
        if not self.ok:
            raise (TimedOut if self.timed_out else Failed)(self.failure)
        return self.stdout


def run(
    argv: Argv,
    timeout_s: Limit,
    *,
    feed: str | bytes | None = None,
    stretch: bool = False,
    on_start: Callable[[int], None] | None = None,
    **options: Unpack[Options],
) -> Result:
    """Run a command. Raises nothing: the exit code is `TIMED_OUT` at the timeout, `NOT_FOUND` if it cannot start.

    ``feed``: its standard input. ``stretch``: the timeout is meant for a server of usual speed, and grows with the
    `slowness` of this one. ``on_start``: is called with its process id.
    """
    if feed is not None:
        options["stdin"] = PIPE
    try:
        process = _spawn(argv, options)
    except OSError as error:
        return Result(Path(argv[0]).name, NOT_FOUND, stderr=f"{argv[0]}: {error.strerror}")
    with _reaped(process):
        if on_start:
            on_start(process.pid)
        data = feed.encode() if isinstance(feed, str) else feed
        if isinstance(timeout_s, Stall):
            return _collect_until_stall(process, argv, timeout_s, data)
        return _collect(process, argv, timeout_s, data, stretch)


def output(argv: Argv, timeout_s: Limit, *, feed: str | bytes | None = None, **options: Unpack[Options]) -> str:
    """Run a command that must succeed, and return its standard output. Raises TimedOut, Failed."""
    return run(argv, timeout_s, feed=feed, **options).checked()


def systemctl(*words: str, timeout_s: float = 60.0) -> Result:
    """Run systemctl. A ``start`` or ``stop`` waits for its unit: pass a timeout above that of the unit."""
    return run(("systemctl", *words), timeout_s)


@contextmanager
def started(argv: Argv, timeout_s: Limit, **options: Unpack[Options]) -> Iterator["subprocess.Popen[bytes]"]:
    """Yield a running command. It is killed at the timeout and when the block ends, so ``wait()`` for it inside.

    Raises OSError if it cannot start, and TimedOut after the block if the timeout has killed it.
    """
    process = _spawn(argv, options)
    with _reaped(process), _limited(process, timeout_s) as expired:
        try:
            yield process
        finally:
            if expired.is_set():
                raise TimedOut(f"{Path(argv[0]).name} {_expiry(timeout_s)}")


def pipe(source: Argv, sink: Argv, timeout_s: Limit, **options: Unpack[Options]) -> Result:
    """Run ``source | sink``, and return how the sink ended, or the source if it failed by itself.

    ``env`` and ``cwd`` are for both. Raises TimedOut, and OSError if the source cannot start.
    """
    # In memory: that works on a full disk, and spares every probe the import of tempfile.
    with os.fdopen(os.memfd_create("stderr"), "w+b") as errors:
        with started(source, timeout_s, stderr=errors, env=options.get("env"), cwd=options.get("cwd")) as first:
            assert first.stdout
            options["stdin"] = first.stdout
            last = run(sink, timeout_s, **options)
            # Else a source whose sink has ended would write into the pipe forever.
            first.stdout.close()
            code = first.wait()
        errors.seek(0)
        said = Result(Path(source[0]).name, code, stderr=_text(errors.read()))
    if last.ok:
        return last if said.ok else said
    # Either may be the cause of the other's failure.
    return last._replace(stderr=said.stderr + last.stderr) if code > 0 else last


def become(user: str) -> None:
    """Give up root for good, and go on as a user with that user's groups. Does nothing unless we are root."""
    if os.geteuid() == 0:
        found = pwd.getpwnam(user)
        os.initgroups(user, found.pw_gid)
        os.setgid(found.pw_gid)
        os.setuid(found.pw_uid)


def slowness() -> float:
    """Return how many times longer than usual things take here just now, from 1 to `MAX_SLOWNESS`.

    By the start of a program, not by the load: that says nothing of an emulated or throttled processor.
    """
    begun = time.monotonic()
    run((sys.executable, "-I", "-S", "-c", ""), MAX_SLOWNESS * USUAL_START_S)
    return min(max((time.monotonic() - begun) / USUAL_START_S, 1.0), MAX_SLOWNESS)


def _spawn(argv: Argv, options: Options) -> "subprocess.Popen[bytes]":
    streams: dict[str, Any] = {"stdin": DEVNULL, "stdout": PIPE, "stderr": PIPE, **options}
    return subprocess.Popen(argv, **streams)


def _collect(
    process: "subprocess.Popen[bytes]", argv: Argv, timeout_s: float, feed: bytes | None, stretch: bool
) -> Result:
    program, begun, waited_s, limit_s = Path(argv[0]).name, time.monotonic(), 0.0, timeout_s
    while waited_s < limit_s:
        try:
            stdout, stderr = process.communicate(feed, limit_s - waited_s if math.isfinite(limit_s) else None)
        except subprocess.TimeoutExpired:
            feed, waited_s = None, time.monotonic() - begun
            limit_s = max(limit_s, timeout_s * slowness()) if stretch else limit_s
        else:
            return Result(program, process.returncode, _text(stdout), _text(stderr))
    _kill(process)
    return Result(program, TIMED_OUT, stderr=f"timed out after {round(limit_s, 1):g} s")


def _collect_until_stall(process: "subprocess.Popen[bytes]", argv: Argv, stall: Stall, feed: bytes | None) -> Result:
    program, watch = Path(argv[0]).name, StallWatch(process.pid, stall)
    if process.stdin and feed is not None:
        # After its first timeout `communicate` would send no more.
        threading.Thread(target=_feed, args=(process.stdin, feed), daemon=True).start()
        process.stdin = None
    while True:
        try:
            stdout, stderr = process.communicate(timeout=watch.interval_s)
        except subprocess.TimeoutExpired:
            if watch.has_stalled():
                _kill(process)
                return Result(program, TIMED_OUT, stderr=_expiry(stall))
        else:
            return Result(program, process.returncode, _text(stdout), _text(stderr))


def _feed(stream: IO[bytes], data: bytes) -> None:
    with suppress(BrokenPipeError), stream:
        stream.write(data)


@contextmanager
def _limited(process: "subprocess.Popen[bytes]", limit: Limit) -> Iterator[threading.Event]:
    """Kill a command at its limit while the block runs; yield the event that says so."""
    ended, expired = threading.Event(), threading.Event()

    def enforce() -> None:
        if isinstance(limit, Stall):
            watch = StallWatch(process.pid, limit)
            while not ended.wait(watch.interval_s) and not watch.has_stalled():
                pass
        else:
            ended.wait(limit)
        if not ended.is_set() and process.poll() is None:
            expired.set()
            _kill(process)

    if limit != math.inf:
        threading.Thread(target=enforce, daemon=True).start()
    try:
        yield expired
    finally:
        ended.set()


def _expiry(limit: Limit) -> str:
    return f"made no progress for {limit.seconds:g} s" if isinstance(limit, Stall) else f"timed out after {limit:g} s"


def _text(data: bytes | None) -> str:
    return (data or b"").decode(errors="replace")


@contextmanager
def _reaped(process: "subprocess.Popen[bytes]") -> Iterator[None]:
    try:
        yield
    finally:
        if process.poll() is None:
            _kill(process)
        for stream in filter(None, (process.stdin, process.stdout, process.stderr)):
            with suppress(OSError):
                stream.close()
        with suppress(subprocess.TimeoutExpired):
            process.wait(REAP_TIMEOUT_S)


def _kill(process: "subprocess.Popen[bytes]") -> None:
    """Kill a command, its descendants, and its process group if it leads one.

    It gets no group of its own by default: whoever kills our group must reach it too.
    """
    for pid in (*process_tree(process.pid), -process.pid):
        with suppress(ProcessLookupError, PermissionError):
            os.kill(pid, signal.SIGKILL)
