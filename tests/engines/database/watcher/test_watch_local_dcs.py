"""The database's manager is turned back to its own host's dcs member: when, by what, and when not."""

import time
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest

from holdfast.engines.database.watcher.service import local_dcs
from holdfast.engines.database.watcher.service.local import LocalDatabase
from holdfast.engines.database.watcher.service.local_dcs import (
    force_manager_local,
    parse_recent_destinations,
    reject_rules,
)
from holdfast.engines.database.watcher.service.settings import DcsSettings
from holdfast.engines.database.watcher.service.values import DatabaseRole
from holdfast.host import commands
from holdfast.host.errors import HostError
from tests.support.watcher import settings_of

B, C = ("10.78.3.12", 2379), ("10.78.3.13", 2379)


def test_only_connections_of_the_manager_to_remote_members_count(monkeypatch: pytest.MonkeyPatch) -> None:
    sockets = "".join(f"0 0 10.78.3.11:51674 10.78.3.12:{port} uid:105 lastsnd:10\n" for port in (2379, 5432))
    monkeypatch.setattr(commands, "run", lambda *_: commands.Result("ss", 0, sockets))
    assert local_dcs.find_members_in_use(105, frozenset({B, C})) == {B}
    assert local_dcs.find_members_in_use(0, frozenset({B, C})) == frozenset()


def test_a_connection_that_was_left_open_and_is_not_used_does_not_count() -> None:
    line = "0 0 10.78.3.12:51674 10.78.3.1{to}:2379 timer:(keepalive,1.5sec,0) uid:{uid} ino:1 <-> ts {last} rtt:5/10"
    used, left = line.format(to=3, uid=104, last="lastsnd:320"), line.format(to=1, uid=104, last="lastsnd:9100")
    other, this_moment = line.format(to=4, uid=103, last="lastsnd:10"), line.format(to=5, uid=104, last="")
    assert parse_recent_destinations("\n".join((used, left, other, this_moment)), 104) == {C, ("10.78.3.15", 2379)}
    assert parse_recent_destinations("", 104) == frozenset()


def test_what_is_refused_is_one_user_two_addresses_and_a_moment() -> None:
    text = reject_rules(frozenset({B, C}), 105)
    assert "elements = { 10.78.3.12 . 2379 timeout 2s, 10.78.3.13 . 2379 timeout 2s }" in text
    assert "meta skuid 105 " in text
    assert "reject with tcp reset" in text
    assert text.startswith("add table inet holdfast_local_dcs\ndelete table inet holdfast_local_dcs\n")


class Host:
    """A host whose manager is connected to ``away``; it turns back when the rules say so."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
        self.away, self.well, self.loaded, self.said = frozenset({B}), True, list[str](), list[str]()
        self.looks, self.slept, self.stubborn, self.strays_at = 0, list[float](), False, set[int]()
        store = DcsSettings("", [], "https://127.0.0.1:2379", ["https://10.78.3.12:2379", "https://10.78.3.13:2379"])
        settings = settings_of(pid_file=str(tmp_path / "postmaster.pid"))._replace(dcs=store)
        self.local = LocalDatabase(settings, cast("Any", None), self.said.append)
        self.local.role = DatabaseRole(observed_at=time.monotonic(), leader="c")
        monkeypatch.setattr(local_dcs, "find_members_in_use", lambda *_: self.away)
        monkeypatch.setattr(local_dcs, "_is_member_healthy", lambda *_: self.well)
        monkeypatch.setattr(local_dcs, "load_rules", self.load)
        # Its own clock only: threads of other tests in this process sleep, too.
        monkeypatch.setattr(local_dcs, "time", SimpleNamespace(sleep=self.sleep, monotonic=time.monotonic))

    def load(self, text: str) -> None:
        self.loaded.append(text)
        self.away = self.away if self.stubborn else frozenset()

    def sleep(self, length_s: float) -> None:
        """A quarter of a minute is enough to see."""
        self.slept.append(length_s)
        self.looks += 1
        if self.looks in self.strays_at:
            self.away = frozenset({B})
        if self.looks > 8:
            raise KeyboardInterrupt

    def watched(self) -> "Host":
        with pytest.raises(KeyboardInterrupt):
            local_dcs.keep_manager_local(self.local)
        return self


def test_it_is_turned_back_once_and_the_rules_are_gone_afterwards(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    host = Host(monkeypatch, tmp_path).watched()
    assert [text.count("reject") for text in host.loaded] == [1, 0]
    assert len(host.said) == 1
    assert "uses the dcs on 10.78.3.12, though the local member is healthy" in host.said[0]
    assert host.local.manager_redirects == 1


def test_one_that_strays_again_is_turned_back_again_and_one_that_cannot_be_is_left_alone_for_long(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    host = Host(monkeypatch, tmp_path)
    # After two looks and the refusal it has come back; then its own member fails once more.
    host.strays_at = {4}
    assert host.watched().local.manager_redirects == 2
    assert local_dcs.BACKOFF_S not in host.slept
    host = Host(monkeypatch, tmp_path)
    host.stubborn = True
    host.watched()
    assert host.slept[3] == local_dcs.BACKOFF_S


def test_it_is_left_alone_in_an_election_and_while_its_own_member_is_not_well(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    host = Host(monkeypatch, tmp_path)
    host.well = False
    assert host.watched().loaded == []
    for role in (
        DatabaseRole(observed_at=time.monotonic(), leader=""),
        DatabaseRole(observed_at=time.monotonic() - 60, leader="c"),
    ):
        host = Host(monkeypatch, tmp_path)
        host.local.role = role
        assert host.watched().loaded == []


def test_a_host_without_a_member_of_its_own_has_nowhere_to_turn_to(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    host = Host(monkeypatch, tmp_path)
    host.local.settings = host.local.settings._replace(dcs=host.local.settings.dcs._replace(local_endpoint=""))
    local_dcs.keep_manager_local(host.local)
    assert host.loaded == []


def test_rules_that_cannot_be_loaded_are_told_and_end_nothing(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    def fails(_text: str) -> None:
        raise HostError("no such table")

    host = Host(monkeypatch, tmp_path)
    monkeypatch.setattr(local_dcs, "load_rules", fails)
    force_manager_local(host.local, frozenset({B}))
    assert host.said[1:] == ["the database's manager could not be redirected: no such table"]
