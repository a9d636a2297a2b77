"""Sessions in an application: the parts that need no server. `tests/lab/test_daily_work.py` has the whole."""

import asyncio
import os
import signal

import pytest

from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import Package
from holdfast.core.contract.templates import render
from holdfast.engines.app.clients import client_logins
from holdfast.features.run.session import program_name
from holdfast.features.run.terminal import _print_output
from tests.support.cluster_files import build_design
from tests.support.terminal import terminal

FILE = """\
name: toy
hosts: {a: 10.77.0.11, b: 10.77.0.12}
layers:
  app: {source: site, command: serve}
  database: {hosts: [a]}
  dcs: {hosts: [a]}
  cache: {hosts: [a]}
"""


@pytest.fixture
def supervised(tmp_path):
    (tmp_path / "supervise").write_text(render("holdfast.engines.app", "supervise.sh.j2", bash="/bin/bash"))
    return lambda *argv: terminal(("bash", "-p", str(tmp_path / "supervise"), "--", *argv))


def test_a_supervised_program_reads_its_terminal_and_handles_ctrl_c_itself(supervised):
    with supervised("sh", "-c", 'trap "echo caught" INT; echo ready; read -r a; read -r code; exit "$code"') as shell:
        shell.expect("ready")
        shell.type("\x03")
        shell.expect("caught")
        shell.type("7\r7\r")
        assert shell.wait() == 7


@pytest.mark.parametrize(("keys", "code"), [("\x1a\x03", 130), ("", 129)])
def test_a_supervised_program_ends_with_ctrl_c_or_its_unit_and_is_never_suspended(supervised, keys, code):
    with supervised("sh", "-c", "echo ready; exec sleep 600") as shell:
        shell.expect("ready")
        if keys:
            shell.type(keys)
        else:
            shell.process.send_signal(signal.SIGTERM)
        assert shell.wait() == code


@pytest.mark.parametrize("size", [1, 3, 1000])
def test_output_may_draw_but_not_reach_the_clipboard(size):
    data = "é\x1b[1mbold\x1b]52;c;aWQ=\x07\x1b\x1bP+q\x1b\\\x9d52;\x1b[0m.".encode()

    async def chunks():
        for start in range(0, len(data), size):
            yield data[start : start + size]

    master, slave = os.openpty()
    with os.fdopen(master, "rb", buffering=0) as screen, os.fdopen(slave, "w", encoding="utf-8") as stream:
        asyncio.run(_print_output(chunks(), stream, has_terminal=True))
        shown = b""
        while not shown.endswith(b"."):
            shown += screen.read(1000)
    assert shown.decode().startswith("é\x1b[1mbold")
    assert (shown.count(b"\x1b"), "\x9d" in shown.decode()) == (2, False)


def test_the_history_names_only_the_program():
    commands = (("/usr/bin/psql", "-c", "hunter2"), ("KEY=a/hunter2", "env"))
    assert [program_name(command) for command in commands] == ["psql", "…"]


def test_a_host_without_the_servers_gets_their_clients():
    design = build_design(FILE)
    clients = {Package("postgresql-client-17"), Package("valkey-tools")}
    assert [clients & set(design.parts[Member("app", host)]) for host in "ab"] == [set(), clients]
    logins = client_logins(design.contexts[Member("app", "b")])
    assert [login.argv[0] for login in logins.values()] == ["psql", "valkey-cli"]
    assert {login.secret for login in logins.values()} <= {secret.name for secret in design.secrets()}
