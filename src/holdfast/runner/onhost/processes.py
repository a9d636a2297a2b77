"""How a request runs commands: with timeouts that stretch on a slow server, and at low priority if it only looks."""

import os
from contextlib import suppress
from pathlib import Path

from holdfast.host import commands
from holdfast.host.commands import Argv, Result

# A third of the weight of an ordinary process: a busy server still answers within the timeouts of its probes.
LOOKING_NICE = 5
# A question that timed out is asked once more, with this multiple of its timeout.
RETRY_FACTOR = 3
# Our own exit code for a timeout, and curl's.
TIMED_OUT = (commands.TIMED_OUT, 28)
# systemctl would give up after 25 s however slow the server is, and end like one that was told no.
NO_BUS_TIMEOUT = {"SYSTEMD_BUS_TIMEOUT": "1d"}


class Unanswered(Exception):
    """A question that got no answer, so nothing is known. It is no `Failed`: nobody may take it for a no."""


def lower_own_priority() -> None:
    """Lower the priority of this process, and of all that it will start."""
    with suppress(OSError):
        # Refused to the first process of a session that we have for ourselves already, as under SSH.
        os.setsid()
    lower_priority(os.getpid())


def lower_priority(pid: int) -> None:
    """Let a process and all that it will start come after what the server is there for.

    Sharing between sessions (sched(7), autogroup) comes before sharing by niceness, where the kernel does it.
    """
    # A short command may have ended already.
    with suppress(OSError):
        os.setpriority(os.PRIO_PROCESS, pid, max(LOOKING_NICE, os.getpriority(os.PRIO_PROCESS, pid)))
        if os.getsid(pid) == pid:
            Path(f"/proc/{pid}/autogroup").write_text(str(LOOKING_NICE))


def run(argv: Argv, timeout_s: commands.Limit = 60.0, aside: bool = False) -> Result:
    """Run a command; see `commands.run`. A failure names its first words, and all lines end as on Unix.

    ``aside``: it runs at low priority, and its timeout does not stretch: a drill looks in rounds.
    """
    env = os.environ | NO_BUS_TIMEOUT
    if aside:
        done = commands.run(argv, timeout_s, on_start=lower_priority, env=env, start_new_session=True)
    else:
        done = commands.run(argv, timeout_s, stretch=True, env=env, process_group=0)
    return done.as_text()._replace(program=" ".join(map(str, argv[:4])))


def must(argv: Argv, timeout_s: float = 60.0) -> str:
    """Run a command that must succeed, and return its output. Raises Failed."""
    return run(argv, timeout_s).checked()


def ask(argv: Argv, timeout_s: float = 20.0) -> Result:
    """Run a command that changes nothing, and whose answer will be taken for a fact. Raises Unanswered."""
    for each_s in (timeout_s, timeout_s * RETRY_FACTOR):
        if (done := run(argv, each_s)).exit_code not in TIMED_OUT:
            return done
    raise Unanswered(f"{' '.join(map(str, argv[:2]))} timed out twice: what it asks hangs, or the host is too busy")
