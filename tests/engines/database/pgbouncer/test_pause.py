"""The conversation between a leader's host and a pooler, over real TLS. PgBouncer and the database are imitated."""

import socket
import time
from contextlib import suppress
from functools import partial
from threading import Thread
from types import SimpleNamespace

import pytest

from holdfast.engines.database.pgbouncer.service import pause
from holdfast.engines.database.postgres.service import pausing
from holdfast.host import commands, peers
from holdfast.host.waiting import wait_until
from tests.support.tls import certified


class Pooler:
    def __init__(self):
        self.commands, self.busy_count, self.has_leader = [], 0, True

    def run_command(self, _console, command, _timeout_s):
        self.commands += [command.removesuffix(";")] if command else []
        return not command or self.commands.count("PAUSE") > self.busy_count

    def ask_console(self, _settings, command, _timeout_s):
        self.commands += ["RESUME"] if command == "RESUME;" else []
        return commands.Result("psql", 0, "paused,yes" if self.commands[-1:] == ["PAUSE"] else "paused,no")

    def query(self, *_):
        return commands.Result("psql", 0, "f\n" if self.has_leader else "t\n")

    def await_resume(self):
        wait_until("the end of the pause", lambda: self.commands[-1] == "RESUME", 10, 0.01)


@pytest.fixture
def pooler(tmp_path, monkeypatch):
    made = Pooler()
    monkeypatch.setattr(pause, "console_argv", lambda _: ("cat",))
    monkeypatch.setattr(pause, "run_command", made.run_command)
    monkeypatch.setattr(pause, "ask_console", made.ask_console)
    monkeypatch.setattr(pause, "query_as_application", made.query)
    monkeypatch.setattr(pausing, "member_sql", lambda *_: "0")
    monkeypatch.setattr(pausing, "RECOVERY_S", 0.01)
    (certified(tmp_path) / "api").symlink_to(".")
    settings = SimpleNamespace(run_dir=tmp_path, router_port=5000)
    server = peers.TlsServer(tmp_path, partial(pause.serve, settings), 5)

    def serve(listener):
        with suppress(OSError):
            while True:
                server.serve_connection(listener.accept()[0])

    with socket.create_server(("127.0.0.1", 0)) as listener:
        made.facts = SimpleNamespace(tls=tmp_path, poolers={"pgbouncer@a": f"127.0.0.1:{listener.getsockname()[1]}"})
        thread = Thread(target=serve, args=(listener,))
        thread.start()
        yield made
        listener.shutdown(socket.SHUT_RDWR)
        thread.join()


def paused(pooler, timeout_s=30):
    return pausing.poolers_paused(pooler.facts, timeout_s)


def test_the_pause_lasts_until_there_is_a_leader(pooler):
    with paused(pooler):
        pooler.has_leader = False
    time.sleep(0.2)
    assert pooler.commands == ["PAUSE"]
    pooler.has_leader = True
    pooler.await_resume()


def test_a_transaction_that_does_not_end_frees_the_others_and_delays_the_stop(pooler):
    pooler.busy_count = 2
    with paused(pooler):
        assert pooler.commands == ["PAUSE", "RESUME", "PAUSE", "RESUME", "PAUSE"]


def test_the_delay_is_bounded(pooler):
    pooler.busy_count = 1000
    with paused(pooler, timeout_s=0):
        assert pooler.commands == ["PAUSE"]


def test_the_pause_ends_though_the_caller_hangs_and_no_leader_comes(pooler, monkeypatch):
    monkeypatch.setattr(pause, "HOLD_S", 0.1)
    monkeypatch.setattr(pause, "LEADER_WAIT_S", 0.1)
    pooler.has_leader = False
    with paused(pooler):
        pooler.await_resume()


def test_one_connection_that_hangs_does_not_prolong_the_pause(pooler, monkeypatch):
    programs = iter([("sleep", "60"), ("echo", "f")])
    monkeypatch.setattr(pause, "query_as_application", lambda *args: commands.run(next(programs), args[-1]))
    with paused(pooler):
        assert pooler.commands == ["PAUSE"]
    pooler.await_resume()


def test_a_dead_pooler_is_named_and_the_others_pause(pooler, capsys):
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        pooler.facts.poolers["pgbouncer@b"] = f"127.0.0.1:{closed.getsockname()[1]}"
        with paused(pooler):
            assert pooler.commands == ["PAUSE"]
    assert "pgbouncer@b is not paused" in capsys.readouterr().out


def test_a_stray_connection_does_not_end_a_pause(pooler, tmp_path, monkeypatch):
    monkeypatch.setattr(pause.records, "read", lambda *_: SimpleNamespace(run_dir=tmp_path))
    with paused(pooler):
        pause.main("settings.json", "release")
        assert pooler.commands == ["PAUSE"]
