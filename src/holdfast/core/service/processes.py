"""Run commands for a request, with longer timeouts on a slow server and low priority for read-only work."""

import os
from contextlib import suppress
from pathlib import Path

from holdfast.host import commands
from holdfast.host.commands import Argv, Result

# The nice value for read-only work. It gives a third of the normal CPU share, so a busy server still answers in time.
READ_ONLY_NICE = 5
# A query that timed out is retried once, with this multiple of its timeout.
RETRY_FACTOR = 3
# The exit codes that mean a timeout: Holdfast's and curl's.
TIMED_OUT = (commands.TIMED_OUT, 28)


class NoAnswerError(Exception):
    """A query got no answer, so its result is unknown.

    This is deliberately not a `HostError`, which callers may treat as a negative answer.
    """


def lower_own_priority() -> None:
    """Lower the priority of this process and its future children below that of the server's real workload.

    A kernel that uses autogroups (see sched(7)) divides CPU time between sessions before it considers the nice value
    of a process. The nice value of the process's session is therefore set too.
    """
    with suppress(OSError):
        # Fails if this process already leads its own session, as it does under SSH.
        os.setsid()
    with suppress(OSError):
        current_nice = os.getpriority(os.PRIO_PROCESS, 0)
        os.setpriority(os.PRIO_PROCESS, 0, max(READ_ONLY_NICE, current_nice))
        if os.getsid(0) == os.getpid():
            Path("/proc/self/autogroup").write_text(str(READ_ONLY_NICE))


def run(argv: Argv, timeout_s: commands.Limit = 60.0) -> Result:
    """Run a command as `commands.run` does, and return its result with Unix line endings.

    If the command fails, the error message names it by the first four words of ``argv``.
    """
    env = os.environ | commands.NO_BUS_TIMEOUT
    result = commands.run(argv, timeout_s, scale_timeout=True, env=env, process_group=0)
    return result.as_text()._replace(program=" ".join(map(str, argv[:4])))


def run_checked(argv: Argv, timeout_s: float = 60.0) -> str:
    """Run a command that must succeed, and return its output. Raises HostError."""
    return run(argv, timeout_s).stdout_or_raise()


def ask(argv: Argv, timeout_s: float = 20.0) -> Result:
    """Run a read-only command that queries the server's state. Raises NoAnswerError if it times out twice."""
    for attempt_timeout_s in (timeout_s, timeout_s * RETRY_FACTOR):
        if (result := run(argv, attempt_timeout_s)).exit_code not in TIMED_OUT:
            return result
    raise NoAnswerError(
        f"{' '.join(map(str, argv[:2]))} timed out twice: the queried service hangs, or the host is too busy"
    )
