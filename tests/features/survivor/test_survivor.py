"""Continuing from one server: the rewritten file, the refusals, the comparisons and the lock-out tokens."""

import asyncio
import json
import os
import socket
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest

from holdfast.config.load import load
from holdfast.config.options.storage import offsite_folder_of, repositories
from holdfast.core.contract.parts import File
from holdfast.core.contract.probes import Output
from holdfast.core.design.design import make_design
from holdfast.core.design.layout import layout_of
from holdfast.core.errors import RunError
from holdfast.core.host_changes.transition import refuse_layout, write_layout
from holdfast.engines.database.mariadb.service import survivor as galera
from holdfast.engines.database.mariadb.service.catalog import CatalogEntry
from holdfast.engines.database.postgres.service import survivor as postgres
from holdfast.engines.files.gluster.service.survivor import find_last_write
from holdfast.engines.system.firewall.service.lockout import LockoutSettings, check_revoked, has_successor, notify
from holdfast.features.survivor.cluster_file import rewrite_for_survivor
from holdfast.features.survivor.recovery import (
    OPEN_PORTS_SCRIPT,
    _refuse_live_hosts,
    make_departure_phase,
    refuse_missing_copies,
)
from holdfast.host import peers
from holdfast.ssh.connection import LoginError, SilenceError, WireError
from holdfast.state.vault import Vault
from tests.support.cli import Desk
from tests.support.cluster_files import build_design

PLAIN = "name: shop\nhosts: {a: 10.0.0.11, b: 10.0.0.12, c: 10.0.0.13}\nlayers: {database: {}}\n"
DEMANDING = """\
name: shop  # ours
wireguard: true
hosts: {a: 203.0.113.1, b: 203.0.113.2, c: 203.0.113.3}
layers:
  database: {hosts: [a, b, c], sync_replicas: 2}
  mariadb: {kind: database, engine: galera, arbitrator: c}
  cache: {}
  metrics: {hosts: [b, c]}
  logs: {hosts: [b, c]}
  backup:
    to:
    - hosts: [b]
    - s3: {endpoint: s3.example.org, region: eu-1, bucket: backups, access_key: AKIAEXAMPLE, secret_key: s3.key}
    - hosts: [c]
promises: {durability: protection}
"""


def rewrite(text: str, survivor: str) -> str:
    return rewrite_for_survivor(text, build_design(text).spec, survivor, 2)


def test_the_survivor_keeps_its_address_and_gets_a_backup_folder_of_its_own() -> None:
    text = rewrite(DEMANDING, "a")
    spec = build_design(text).spec
    assert spec.hosts == build_design(DEMANDING).spec.hosts[:1]
    assert offsite_folder_of(spec) == "shop.site2"
    assert [repository.host for repository in repositories(spec, spec.layers["backup"])] == ["a", ""]
    assert "# ours" in text
    assert rewrite(text, "a") == text


def test_a_survivor_without_a_copy_of_a_database_is_refused() -> None:
    design = build_design(DEMANDING)
    layout = layout_of(design)
    refuse_missing_copies(design, make_departure_phase(layout, build_design(rewrite(DEMANDING, "a"))))
    with pytest.raises(RunError, match="c has no complete copy of layer mariadb"):
        refuse_missing_copies(design, make_departure_phase(layout, build_design(rewrite(DEMANDING, "c"))))


def test_nothing_is_applied_to_a_half_detached_survivor(tmp_path: Path) -> None:
    design = build_design(PLAIN)
    write_layout(tmp_path, replace(layout_of(design), survivor="a"))
    with pytest.raises(RunError, match="restore --survivor a was interrupted"):
        refuse_layout(tmp_path, design)


def is_locked_out(token: str, revoked: list[str]) -> bool:
    own, other = socket.socketpair()
    with own, other:
        peers.send(other, revoked)
        verdict = check_revoked(LockoutSettings("", 0, token, [], [], {}), own)
        assert token.encode() not in other.recv(4096)
    return verdict


@pytest.mark.parametrize(
    ("answer", "is_successor"), [(["grown", "lost"], True), (["grown"], False), (["lost"], False), ([], False)]
)
def test_only_a_current_member_at_the_floating_address_locks_a_sole_host_out(
    answer: list[str], is_successor: bool
) -> None:
    with socket.create_server(("127.0.0.2", 0)) as server, ThreadPoolExecutor() as pool:
        settings = LockoutSettings("", server.getsockname()[1], "own", ["lost"], [], {}, "127.0.0.2", "grown")
        verdict = pool.submit(has_successor, settings)
        with server.accept()[0] as link:
            assert b"grown" not in link.recv(4096)
            peers.send(link, answer)
            assert verdict.result() is is_successor


def test_a_published_token_locks_out_the_lost_machine_and_not_its_successor(tmp_path: Path) -> None:
    file, now = tmp_path / "cluster.yaml", datetime.now(UTC)
    file.write_text(PLAIN)
    vault = Vault.beside(file)
    lost_token = vault.values_for(build_design(PLAIN), now)["lockout/b"]
    vault.give_up_host("b", "10.0.0.12", now.timestamp())
    vault.save()
    design = make_design(load(file))
    files = {
        part.path: part
        for member in design.members_on("a")
        for part in design.parts[member]
        if isinstance(part, File)
    }
    settings = json.loads(files["/etc/holdfast/lockout.json"].content)
    assert is_locked_out(lost_token, settings["revoked"])
    assert not is_locked_out(vault.values_for(design, now)["lockout/b"], settings["revoked"])
    assert settings["notify_until"] == {}


@pytest.mark.parametrize(
    ("timeline", "segment", "verdict"),
    [(1, 9, "nothing newer"), (2, 4, "nothing newer"), (2, 5, "may have more"), (3, 4, "AHEAD")],
)
def test_wal_is_compared_by_timeline_first(timeline: int, segment: int, verdict: str) -> None:
    assert verdict in postgres.compare_with_archive(f"{2:08X}{5:016X}", f"{timeline:08X}{segment:016X}")


@pytest.mark.parametrize(
    ("history", "upto", "begun", "is_ahead"),
    [("own", 50, 200, False), ("own", 51, 90, True), ("earlier", 99, 90, False), ("later", 1, 200, True)],
)
def test_binlog_numbers_count_only_within_one_history(history: str, upto: int, begun: int, is_ahead: bool) -> None:
    entry = CatalogEntry("c", "id", "binlog", "c", begun, begun, 1, 1, False, history, 0, upto)
    assert ("AHEAD" in galera.compare_with_archive([entry], "own", 50, synced_at=100)) == is_ahead


@pytest.mark.slow
def test_a_lost_host_is_called_until_it_answers() -> None:
    with socket.socket() as listener, ThreadPoolExecutor(1) as pool:
        listener.bind(("127.0.0.1", 0))
        listener.settimeout(20)
        port = listener.getsockname()[1]
        calling = pool.submit(notify, LockoutSettings("", port, "own", ["lost"], [], {"127.0.0.1": time.time() + 60}))
        time.sleep(0.2)
        listener.listen()
        with listener.accept()[0] as link:
            assert check_revoked(LockoutSettings("", port, "lost", [], [], {}), link)
        calling.result(timeout=20)


def test_times_in_the_future_do_not_hide_lost_uploads(tmp_path: Path) -> None:
    (tmp_path / "link").symlink_to("/etc")
    for name, written_at in (("upload", 1000), ("postdated", time.time() + 3600), (".", 2**33)):
        (tmp_path / name).touch()
        os.utime(tmp_path / name, (written_at, written_at))
    assert find_last_write(tmp_path) == 1000


def test_a_cache_that_is_split_by_application_moves_to_the_survivor() -> None:
    text = PLAIN.replace("database: {}", "store: {kind: app, source: app, command: run}, cache: {hosts: [a, b, c]}")
    rewritten = rewrite_for_survivor(text, build_design(text).spec, "a", 2)
    assert build_design(rewritten).spec.layers["cache.store"].hosts == ("a",)


def check_ports(*ports: int, prelude: str = "") -> subprocess.CompletedProcess[str]:
    argv = (sys.executable, "-I", "-c", prelude + OPEN_PORTS_SCRIPT, "127.0.0.1", *map(str, ports))
    return subprocess.run(argv, capture_output=True, text=True, check=False)


def test_the_port_check_prints_the_ports_that_accept() -> None:
    with socket.create_server(("127.0.0.1", 0)) as listening, socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        open_port = listening.getsockname()[1]
        result = check_ports(closed.getsockname()[1], open_port)
    assert (result.returncode, result.stdout) == (0, f"{open_port}\n")


@pytest.mark.parametrize(("error", "exit_code"), [("EHOSTUNREACH", 0), ("EMFILE", 1), ("EPERM", 1)])
def test_a_port_check_that_could_not_try_fails(error: str, exit_code: int) -> None:
    prelude = f"import errno, socket\ndef fail(*_, **__): raise OSError(errno.{error}, '')\n"
    result = check_ports(1, prelude=f"{prelude}socket.create_connection = fail\n")
    assert (result.returncode, result.stdout.strip()) == (exit_code, "")


def look_for_live_hosts(port_check: Output, ssh_error: WireError, *known_off: str) -> None:
    alone = build_design(PLAIN.replace(", b: 10.0.0.12, c: 10.0.0.13", ""))
    phase = make_departure_phase(layout_of(build_design(PLAIN)), alone)
    ctx = Mock(fleet=Mock(wires={"a": Mock(run=AsyncMock(return_value=port_check))}))
    asyncio.run(_refuse_live_hosts(Mock(connect_any_host=AsyncMock(side_effect=ssh_error)), ctx, phase, known_off))


def test_only_a_host_that_is_silent_in_both_checks_is_given_up() -> None:
    no_ports, silence = Output(0, "\n"), SilenceError("no answer")
    look_for_live_hosts(no_ports, silence)
    with pytest.raises(RunError, match="still answering: b, c"):
        look_for_live_hosts(Output(0, "2380\n"), silence)
    with pytest.raises(RunError, match="cannot tell whether b is alive: python3: not found"):
        look_for_live_hosts(Output(127, stderr="python3: not found"), silence)
    with pytest.raises(RunError, match="cannot tell whether b is alive: SSH refuses the key"):
        look_for_live_hosts(no_ports, LoginError("SSH refuses the key"))


def test_another_failure_of_ssh_needs_the_operators_word_for_each_host() -> None:
    no_ports, failure = Output(0, "\n"), WireError("cannot connect through the jump host")
    with pytest.raises(RunError, match=r"cannot tell whether c is alive: .* add --without c"):
        look_for_live_hosts(no_ports, failure, "b")
    look_for_live_hosts(no_ports, failure, "b", "c")
    with pytest.raises(RunError, match="still answering: b, c"):
        look_for_live_hosts(Output(0, "2380\n"), failure, "b", "c")


@pytest.mark.slow
@pytest.mark.parametrize(("version", "is_asked_first"), [("1.0.0", True), ("1.1.0", False)])
def test_the_programs_of_an_early_version_are_not_replaced_unasked(
    version: str,
    is_asked_first: bool,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    (tmp_path / "cluster.yaml").write_text(PLAIN)
    write_layout(tmp_path / ".holdfast", layout_of(build_design(PLAIN)))
    desk, assess_losses = Desk(tmp_path, monkeypatch, capsys, down={"b", "c"}), AsyncMock(return_value=[])
    desk.machines["a"].ledger.pop("format", None)
    desk.machines["a"].ledger |= {"version": version, "units": {"patroni.service": {"member": "postgres@a"}}}
    monkeypatch.setattr("holdfast.features.survivor.steps.assess_losses", assess_losses)
    exit_code, _, said = desk.holdfast("restore", "--survivor", "a", answer="n")
    assert exit_code
    assert ("before version 1.1" in said, assess_losses.called) == (is_asked_first, not is_asked_first)
