"""Run commands on a server. Each has a timeout, at which the command and its descendants are killed.

`run` returns the result, `output` requires success, `pipe` connects two commands, and `spawn` is for reading from
or writing to a running command. By default a command does not inherit the caller's stdin.
A command whose run time grows with the data takes a `Stall` instead of a timeout: a limit on the time that it may
spend without making progress.
"""

import math
import os
import pwd
import select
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
from holdfast.host.errors import HostError, TimedOutError

# These exit codes follow the conventions of timeout(1) and of the shell.
TIMED_OUT, NOT_FOUND = 124, 127
PIPE, DEVNULL, STDOUT = subprocess.PIPE, subprocess.DEVNULL, subprocess.STDOUT
# A generous bound on Python's startup time on a server of normal speed.
USUAL_START_S = 0.05
# The largest factor by which a timeout is extended on a slow server, so that every wait ends.
MAX_SLOWNESS = 20.0
# How long to wait for a killed process to exit. A process that hangs on a dead disk or mount survives even SIGKILL.
REAP_TIMEOUT_S = 2.0
# The environment that makes systemctl wait for systemd's answer. By default systemctl gives up after 25 s, however
# slow the server is, and exits as if the answer were negative.
NO_BUS_TIMEOUT = {"SYSTEMD_BUS_TIMEOUT": "1d"}

Argv = Sequence[str | Path]
# A command's time limit: either its total run time in seconds, or the time that it may spend without progress.
Limit = float | Stall
# One of `PIPE`, `DEVNULL` and `STDOUT`, an open file, or None to inherit the caller's stream.
Stream = int | IO[Any] | None


class Options(TypedDict, total=False):
    """Options of `subprocess.Popen`. By default, ``stdin`` is empty, and ``stdout`` and ``stderr`` are captured."""

    stdin: Stream
    stdout: Stream
    stderr: Stream
    env: Mapping[str, str] | None
    cwd: str | Path | None
    start_new_session: bool
    process_group: int | None


class Result(NamedTuple):
    """The exit code and captured output of a command."""

    program: str
    exit_code: int
    stdout: str = ""
    stderr: str = ""

    @property
    def ok(self) -> bool:
        """Whether the command succeeded."""
        return self.exit_code == 0

    @property
    def timed_out(self) -> bool:
        """Whether the command was killed at its timeout. Its outcome is then unknown."""
        return self.exit_code == TIMED_OUT

    @property
    def failure(self) -> str:
        """A one-line description of the failure. It omits the arguments, which may be SQL or untrusted text."""
        last_lines = " / ".join((self.stderr.strip() or self.stdout.strip()).splitlines()[-6:])
        return f"{self.program}: exit code {self.exit_code}" + (f": {last_lines}" if last_lines else "")

    def as_text(self) -> "Result":
        """Return a copy whose output has Unix line endings. Probes expect them, even if the output is HTTP."""
        stdout, stderr = (text.replace("\r\n", "\n").replace("\r", "\n") for text in (self.stdout, self.stderr))
        return self._replace(stdout=stdout, stderr=stderr)

    def stdout_or_raise(self) -> str:
        """Return the standard output. Raises TimedOutError, or HostError for any other failure."""
        if not self.ok:
            raise (TimedOutError if self.timed_out else HostError)(self.failure)
        return self.stdout


def run(
    argv: Argv,
    timeout_s: Limit,
    *,
    stdin_data: str | bytes | None = None,
    scale_timeout: bool = False,
    on_start: Callable[[int], None] | None = None,
    **options: Unpack[Options],
) -> Result:
    """Run a command. Never raises: the exit code is `TIMED_OUT` at the timeout, `NOT_FOUND` if it cannot start.

    - ``stdin_data`` is written to the command's standard input.
    - ``scale_timeout`` multiplies the timeout by the result of `measure_slowness`, to allow for a slow server.
    - ``on_start`` is called with the process ID.
    """
    if stdin_data is not None:
        options["stdin"] = PIPE
    try:
        process = _spawn(argv, options)
    except OSError as error:
        return Result(Path(argv[0]).name, NOT_FOUND, stderr=f"{argv[0]}: {error.strerror}")
    with _reap_on_exit(process):
        if on_start:
            on_start(process.pid)
        data = stdin_data.encode() if isinstance(stdin_data, str) else stdin_data
        if isinstance(timeout_s, Stall):
            return _wait_unless_stalled(process, argv, timeout_s, data)
        return _wait_with_timeout(process, argv, timeout_s, data, scale_timeout)


def output(argv: Argv, timeout_s: Limit, *, stdin_data: str | bytes | None = None, **options: Unpack[Options]) -> str:
    """Run a command that must succeed, and return its standard output. Raises TimedOutError, HostError."""
    return run(argv, timeout_s, stdin_data=stdin_data, **options).stdout_or_raise()


def systemctl(*arguments: str, timeout_s: float = 60.0) -> Result:
    """Run systemctl. ``start`` and ``stop`` wait for the unit, so ``timeout_s`` must exceed the unit's timeout."""
    return run(("systemctl", *arguments), timeout_s)


@contextmanager
def spawn(argv: Argv, timeout_s: Limit, **options: Unpack[Options]) -> Iterator["subprocess.Popen[bytes]"]:
    """Yield a running command. It is killed at the timeout or when the block ends, so call ``wait()`` in the block.

    Raises OSError if the command cannot start, and TimedOutError after the block if it was killed at the timeout.
    """
    process = _spawn(argv, options)
    with _reap_on_exit(process), _enforce_limit(process, timeout_s) as expired:
        try:
            yield process
        finally:
            if expired.is_set():
                raise TimedOutError(f"{Path(argv[0]).name} {_describe_expiry(timeout_s)}")


def pipe(source: Argv, sink: Argv, timeout_s: Limit, **options: Unpack[Options]) -> Result:
    """Run ``source | sink``, and return the sink's result, or the source's if only the source failed.

    ``env`` and ``cwd`` apply to both. Raises TimedOutError, and OSError if the source cannot start.
    """
    # The source's stderr goes to an in-memory file. The tempfile module would fail on a full disk, and importing it
    # would slow down every probe.
    with os.fdopen(os.memfd_create("stderr"), "w+b") as stderr_file:
        with spawn(
            source, timeout_s, stderr=stderr_file, env=options.get("env"), cwd=options.get("cwd")
        ) as source_process:
            assert source_process.stdout
            options["stdin"] = source_process.stdout
            sink_result = run(sink, timeout_s, **options)
            # Otherwise the source would block on the pipe forever once the sink has exited.
            source_process.stdout.close()
            exit_code = source_process.wait()
        stderr_file.seek(0)
        source_result = Result(Path(source[0]).name, exit_code, stderr=_decode(stderr_file.read()))
    if sink_result.ok:
        return sink_result if source_result.ok else source_result
    # If both commands failed, either may have caused the other's failure, so report the errors of both.
    # A source that was killed by a signal has a negative exit code, and is not reported.
    if exit_code > 0:
        return sink_result._replace(stderr=source_result.stderr + sink_result.stderr)
    return sink_result


def follow_output(process: "subprocess.Popen[bytes]", silence_s: float) -> Iterator[str]:
    """Yield a command's non-empty output lines as they arrive.

    Whenever ``silence_s`` passes without a line, "" is yielded. A carriage return also ends a line, as in a progress
    bar.
    """
    assert process.stdout
    partial_line, has_ended = b"", False
    next_yield_s = time.monotonic() + silence_s
    while not has_ended:
        decoded_lines = []
        readable, _, _ = select.select([process.stdout], [], [], max(next_yield_s - time.monotonic(), 0))
        if readable:
            data = os.read(process.stdout.fileno(), 65536)
            has_ended = not data
            # At the end of the output, add a newline to complete the last line.
            buffered = partial_line + (b"\n" if has_ended else data)
            *lines, partial_line = buffered.replace(b"\r", b"\n").split(b"\n")
            decoded_lines = [text for line in lines if (text := _decode(line).rstrip())]
        if decoded_lines or time.monotonic() >= next_yield_s:
            yield from decoded_lines or [""]
            next_yield_s = time.monotonic() + silence_s


def read_main_pid(unit: str, timeout_s: float) -> int:
    """Return the ID of a unit's main process; 0 if it has none, or if systemd does not answer."""
    pid = systemctl("show", "--property=MainPID", "--value", unit, timeout_s=timeout_s).stdout.strip()
    return int(pid) if pid.isdigit() else 0


def become_user(user: str) -> None:
    """Permanently drop root privileges, switching to a user and its groups. Does nothing unless running as root."""
    if os.geteuid() == 0:
        account = pwd.getpwnam(user)
        os.initgroups(user, account.pw_gid)
        os.setgid(account.pw_gid)
        os.setuid(account.pw_uid)


def measure_slowness() -> float:
    """Return how many times slower than normal this host currently is, from 1 to `MAX_SLOWNESS`.

    This measures how long Python takes to start, because the load average does not reveal an emulated or throttled
    processor.
    """
    started_s = time.monotonic()
    run((sys.executable, "-I", "-S", "-c", ""), MAX_SLOWNESS * USUAL_START_S)
    return min(max((time.monotonic() - started_s) / USUAL_START_S, 1.0), MAX_SLOWNESS)


def _spawn(argv: Argv, options: Options) -> "subprocess.Popen[bytes]":
    popen_options: dict[str, Any] = {"stdin": DEVNULL, "stdout": PIPE, "stderr": PIPE, **options}
    return subprocess.Popen(argv, **popen_options)


def _wait_with_timeout(
    process: "subprocess.Popen[bytes]", argv: Argv, timeout_s: float, stdin_data: bytes | None, scale_timeout: bool
) -> Result:
    """Wait for a command and return its result. With ``scale_timeout``, an expired timeout may be extended."""
    program, started_s = Path(argv[0]).name, time.monotonic()
    waited_s, limit_s = 0.0, timeout_s
    while waited_s < limit_s:
        try:
            stdout, stderr = process.communicate(stdin_data, limit_s - waited_s if math.isfinite(limit_s) else None)
        except subprocess.TimeoutExpired:
            stdin_data = None  # `communicate` accepts input only in its first call.
            waited_s = time.monotonic() - started_s
            if scale_timeout:
                limit_s = max(limit_s, timeout_s * measure_slowness())
        else:
            return Result(program, process.returncode, _decode(stdout), _decode(stderr))
    _kill(process)
    return Result(program, TIMED_OUT, stderr=f"timed out after {round(limit_s, 1):g} s")


def _wait_unless_stalled(
    process: "subprocess.Popen[bytes]", argv: Argv, stall: Stall, stdin_data: bytes | None
) -> Result:
    program, watch = Path(argv[0]).name, StallWatch(process.pid, stall)
    if process.stdin and stdin_data is not None:
        # Write the input from a thread, because `communicate` stops sending it after its first timeout.
        threading.Thread(target=_write_and_close, args=(process.stdin, stdin_data), daemon=True).start()
        process.stdin = None
    while True:
        try:
            stdout, stderr = process.communicate(timeout=watch.interval_s)
        except subprocess.TimeoutExpired:
            if watch.has_stalled():
                _kill(process)
                return Result(program, TIMED_OUT, stderr=_describe_expiry(stall))
        else:
            return Result(program, process.returncode, _decode(stdout), _decode(stderr))


def _write_and_close(stream: IO[bytes], data: bytes) -> None:
    with suppress(BrokenPipeError), stream:
        stream.write(data)


@contextmanager
def _enforce_limit(process: "subprocess.Popen[bytes]", limit: Limit) -> Iterator[threading.Event]:
    """Kill a command that reaches its limit while the block runs; yield an event that is set in that case."""
    block_ended, expired = threading.Event(), threading.Event()

    def enforce() -> None:
        if isinstance(limit, Stall):
            watch = StallWatch(process.pid, limit)
            while not block_ended.wait(watch.interval_s) and not watch.has_stalled():
                pass
        else:
            block_ended.wait(limit)
        if not block_ended.is_set() and process.poll() is None:
            expired.set()
            _kill(process)

    if limit != math.inf:
        threading.Thread(target=enforce, daemon=True).start()
    try:
        yield expired
    finally:
        block_ended.set()


def _describe_expiry(limit: Limit) -> str:
    return f"made no progress for {limit.seconds:g} s" if isinstance(limit, Stall) else f"timed out after {limit:g} s"


def _decode(data: bytes | None) -> str:
    return (data or b"").decode(errors="replace")


@contextmanager
def _reap_on_exit(process: "subprocess.Popen[bytes]") -> Iterator[None]:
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
    kill_tree(process.pid)


def kill_tree(pid: int) -> None:
    """Kill a process and its descendants. If the process leads a process group, kill that group too."""
    # A negative ID addresses a process group.
    for target in (*process_tree(pid), -pid):
        with suppress(ProcessLookupError, PermissionError):
            os.kill(target, signal.SIGKILL)
