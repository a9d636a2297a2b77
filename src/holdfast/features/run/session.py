"""Run a command for the operator, with standard input and perhaps a terminal, for as long as the connection lasts.

sshd ends no systemd unit when a connection breaks. So each session has a small unit of its own, which ends when the
operator's heartbeats do, and the command's unit is bound to it.
"""

import asyncio
import os
import re
import secrets
import signal
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import aclosing
from dataclasses import dataclass

from holdfast.cli.terminal import on_interrupt
from holdfast.common.text import clean
from holdfast.core.cluster import Cluster
from holdfast.core.contract.context import Context
from holdfast.core.contract.hooks.running_work import HOST_LEAVING_FILE
from holdfast.core.contract.member import Member
from holdfast.core.errors import RunError
from holdfast.core.opening import connect_to_first
from holdfast.features.run.schema import changing_schema
from holdfast.features.run.terminal import attach, is_interactive
from holdfast.ssh.client import SshWire
from holdfast.ssh.connection import WireError
from holdfast.state.history import get_operator_name, record_run

HEARTBEAT_S, SILENCE_LIMIT_S = 5, 60
SYSTEMD_RUN = (
    "systemd-run",
    "--quiet",
    "--collect",
    "--wait",
    "--pipe",
    "--service-type=exec",
    "--expand-environment=no",
)
# The first line of input is a secret variable. It stays out of process lists, and its file goes with the unit.
# The unit looks for a patch only once it runs, so that the patcher sees every session that has missed it.
_SESSION_SCRIPT = """
read -r line
echo "$line" > "$RUNTIME_DIRECTORY/variables"
[ ! -e "$1" ] || { echo leaving; exit; }
echo ready
while read -r -t "$0"; do :; done
"""


@dataclass(frozen=True, slots=True)
class Session:
    """A session on a server. ``context`` is that of the application's member there."""

    context: Context
    name: str
    has_terminal: bool

    @property
    def unit(self) -> str:
        """The unit that lasts as long as the operator is connected."""
        return f"{self.name}.service"

    @property
    def variables_file(self) -> str:
        """The file with the session's secret variable, which only root can read."""
        return f"/run/{self.name}/variables"


def run_in_application(cluster: Cluster, component: str, command: Sequence[str], label: str) -> int:
    """Run a command as an application would, in a session; see `run_session`."""
    wrap_command = cluster.design.components[component].releases.command
    assert wrap_command

    def make_argv(session: Session) -> tuple[str, ...]:
        variables = (f"HOLDFAST_UNIT={session.unit}", f"HOLDFAST_TERMINAL={'yes' if session.has_terminal else ''}")
        return ("env", *variables, *wrap_command(session.context, tuple(command)))

    return run_session(cluster, component, make_argv, label)


def program_name(command: Sequence[str]) -> str:
    """Return what the history may say about a command. Its arguments may be secret, and so may a leading A=B."""
    return command[0].rpartition("/")[2] if re.fullmatch(r"[\w./+-]+", command[0]) else "…"


def run_session(
    cluster: Cluster, component: str, make_argv: Callable[[Session], Sequence[str]], label: str, variable: str = ""
) -> int:
    """Run a command on an application's first host that answers and is not being patched; return its exit code.

    The history and the server's journal get only ``label``. ``variable`` is a line for `Session.variables_file`.
    Raises RunError, WireError.
    """
    # Unless they are handled, these would leave the terminal in raw mode, and the history without an end.
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda *_: signal.raise_signal(signal.SIGINT))
    with (
        on_interrupt("the command is being stopped"),
        record_run(cluster.file, label, cluster.design.digest) as run,
        changing_schema(cluster, component),
    ):
        hosts = [member.host for member in cluster.design.members_of(component)]
        exit_code = asyncio.run(_run_on_first_host(cluster, component, hosts, make_argv, label, variable))
    if exit_code:
        run.end(f"failed: exit code {exit_code}")
    return exit_code


async def _run_on_first_host(
    cluster: Cluster,
    component: str,
    hosts: Sequence[str],
    make_argv: Callable[[Session], Sequence[str]],
    label: str,
    variable: str,
) -> int:
    async with connect_to_first(cluster, hosts) as (host, wire):
        assert isinstance(wire, SshWire)
        name = f"holdfast-session-{secrets.token_hex(6)}"
        session = Session(cluster.design.contexts[Member(component, host)], name, is_interactive())
        options = (
            f"--unit={session.unit}",
            f"--description=Session of {clean(get_operator_name())}: {label}",
            f"--property=RuntimeDirectory={name}",
            "--property=RuntimeDirectoryMode=0700",
        )
        argv = (
            *SYSTEMD_RUN,
            *options,
            "--",
            "/bin/bash",
            "-c",
            _SESSION_SCRIPT,
            str(SILENCE_LIMIT_S),
            HOST_LEAVING_FILE,
        )
        async with aclosing(wire.lines(argv, _heartbeats(variable))) as session_output:
            if await anext(session_output) != "leaving":
                size = os.get_terminal_size() if session.has_terminal else None
                async with wire.start(make_argv(session), size) as process:
                    exit_code = await attach(process, session.has_terminal)
                await _require_session(wire, session)
                return exit_code
    if not (other_hosts := hosts[hosts.index(host) + 1 :]):
        raise RunError(
            f"{host} is being patched, and no other host of {component} can run this; try again afterwards"
        )
    return await _run_on_first_host(cluster, component, other_hosts, make_argv, label, variable)


async def _require_session(wire: SshWire, session: Session) -> None:
    """Raise WireError if the session has expired. A command that systemd has stopped may still exit with 0."""
    if (await wire.run(("test", "-e", session.variables_file))).exit_code:
        if not (await wire.run(("test", "-e", HOST_LEAVING_FILE))).exit_code:
            raise WireError(f"the command was stopped, because {session.context.host.name} is being patched")
        raise WireError(f"the command was stopped, because this computer was silent for {SILENCE_LIMIT_S} s")


async def _heartbeats(first_line: str) -> AsyncIterator[bytes]:
    yield f"{first_line}\n".encode()
    while True:
        await asyncio.sleep(HEARTBEAT_S)
        yield b"\n"
