"""One host carries out an order, with the facts that a design gives it, and commands that only note their words."""

import socket
import time
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from threading import Thread
from typing import Any

import pytest

from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import File
from holdfast.core.contract.probes import Reading, State
from holdfast.core.contract.warnings import Code
from holdfast.features.patch.engine.readings import read_patching
from holdfast.features.patch.engine.service import apt, local_work, patch_steps, queries, restarts, state
from holdfast.features.patch.engine.service.state import (
    Drain,
    LocalMember,
    Migration,
    Outcome,
    PatcherSettings,
    SavedRequest,
)
from holdfast.features.patch.types import PatchOrder, Phase, Turn, Update
from holdfast.host import commands, files, peers, records
from holdfast.host.errors import HostError
from tests.support.patching import design
from tests.support.tls import certified


def designed() -> PatcherSettings:
    parts = design("database: {hosts: [a, b, c]}").parts[Member("patcher", "a")]
    (file,) = (each for each in parts if isinstance(each, File) and each.path.endswith("/facts.json"))
    return records.parse(PatcherSettings, file.content)


class Host:
    """Host a, which leads the database and is the only one asked. ``failing``: a word of the command that fails."""

    def __init__(self, folder: Path) -> None:
        (folder / "probes").write_text("[]")
        self.facts = replace(
            designed(), addresses={"a": "127.0.0.1"}, dcs_endpoints={}, probes_file=str(folder / "probes")
        )
        self.database = next(each for each in self.facts.members if each.name == "postgres")
        self.ran, self.failing, self.role = list[str](), "nothing fails", self.database.roles[0]

    def run(self, argv: Sequence[str], _timeout_s: float, **_: Any) -> commands.Result:
        self.ran.append(line := " ".join(argv))
        if self.failing in line:
            return commands.Result(argv[0], 1, stderr="no luck")
        self.role = "" if "switchover" in line else self.role
        answers = {"is-active": "active\n" * len(argv[3:]), "--simulate --": "Inst tzdata (2 Debian [all])\n"}
        return commands.Result(argv[0], 0, "".join(text for word, text in answers.items() if word in line))

    def patch(self) -> Outcome | None:
        patch_steps.run_request(self.facts, SavedRequest(PatchOrder("today", ("tzdata=2",)), 0.0))
        return state.load_state(Outcome, "result")


@pytest.fixture
def host(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Host:
    made = Host(tmp_path)
    for module, name, value in (
        *((module, "CLAIM_FILE", tmp_path / "claim") for module in (patch_steps, queries)),
        (local_work, "LEAVING_FILE", tmp_path / "leaving"),
        (local_work, "SETTLE_S", 0.0),
        (local_work, "POLL_INTERVAL_S", 0.0),
        (state, "STATE_FOLDER", tmp_path),
        (apt, "ROLLBACK_FOLDER", tmp_path / "former"),
        (state, "LOG_FILE", tmp_path / "log"),
        (files, "SYSTEM_FOLDERS", ()),
        (commands, "run", made.run),
        (queries, "collect_readings", lambda _, **_how: {"postgres": Reading(State.OK, made.role)}),
        (apt, "_run_apt", lambda argv, _: made.run(("INSTALL", *argv), 0).stdout_or_raise()),
        (restarts, "reboot_reason", str),
        (restarts, "restart_outdated", str),
        (patch_steps, "_sshd_objections", lambda _: []),
        (patch_steps, "RECHECK_DELAY_S", 0.0),
    ):
        monkeypatch.setattr(module, name, value)
    return made


def test_the_schedule_leaves_out_an_update_that_would_remove_a_package(
    host: Host, monkeypatch: pytest.MonkeyPatch
) -> None:
    said = {"ssl=2": "Inst ssl [1] (2 Debian [all])\n", "toy=2": "Remv other [1]\nInst toy [1] (2 Debian [all])\n"}
    monkeypatch.setattr(commands, "output", lambda argv, _: "".join(said.get(each, "") for each in argv))
    assert [each.apt_argument for each in apt.filter_feasible(apt.resolve_changes(list(said)))] == ["ssl=2"]


def test_a_leader_switches_over_before_it_installs_and_restarts(host: Host) -> None:
    assert host.patch() == Outcome("", patch_steps.REMEDY_WITHOUT_CHANGES, False)
    words = ("--download-only", "switchover", "INSTALL", "systemctl stop", "systemctl start")
    order = [next(number for number, line in enumerate(host.ran) if word in line) for word in words]
    assert order == sorted(order)
    assert state.last_turn().phase is Phase.DONE


@pytest.mark.parametrize("resumed", [Phase.DONE, Phase.INSTALLING, Phase.RESTARTING])
def test_a_drain_is_waited_for_once(host: Host, monkeypatch: pytest.MonkeyPatch, resumed: Phase) -> None:
    slept = list[float]()
    monkeypatch.setattr("time.sleep", slept.append)
    host.facts = replace(host.facts, members=(LocalMember("metrics", drain=Drain(("out",), ("back",), 15.0)),))
    state.save_state("turn", Turn(phase=resumed))
    assert host.patch() == Outcome("", patch_steps.REMEDY_WITHOUT_CHANGES, False)
    assert slept.count(15.0) == 1


@pytest.mark.parametrize(
    ("failing", "phase"), [("--download-only", Phase.DONE), ("switchover", Phase.FAILED), ("INSTALL", Phase.FAILED)]
)
def test_after_a_failure_nothing_is_stopped_and_others_keep_off(host: Host, failing: str, phase: Phase) -> None:
    host.failing = failing
    outcome = host.patch()
    assert outcome
    assert "no luck" in outcome.failure
    assert not any("systemctl stop" in line for line in host.ran)
    assert queries.query_host(queries.PatchStatus, host.facts, "a", "progress").has_failed == (phase is Phase.FAILED)


def test_another_host_gets_the_same_answers(host: Host, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(queries, "TLS", certified(tmp_path))
    server = peers.TlsServer(tmp_path, lambda link: queries._forward_query(host.facts, link), 30)
    monkeypatch.setattr(queries, "ANSWERS_SOCKET", str(tmp_path / "s"))
    local = socket.create_server(queries.ANSWERS_SOCKET, family=socket.AF_UNIX)
    with local, socket.create_server(("127.0.0.1", 0)) as listener:
        threads = [
            Thread(target=lambda: server.serve_connection(listener.accept()[0]), daemon=True) for _ in range(2)
        ]
        threads += [
            Thread(target=lambda: queries.answer_forwarded(host.facts, local.accept()[0]), daemon=True)
            for _ in range(2)
        ]
        for thread in threads:
            thread.start()
        other = replace(host.facts, host="b", port=listener.getsockname()[1])
        remote_members = [member for member in queries.query_health(other).members if member.host == "a"]
        assert remote_members == queries.query_health(host.facts).members != []
        with pytest.raises(HostError, match="a: unknown query"):
            queries.query_host(queries.PatchStatus, other, "a", "lock")
        for thread in threads:
            thread.join()


@pytest.fixture
def scheduled(host: Host, monkeypatch: pytest.MonkeyPatch) -> SavedRequest:
    """A scheduled request that finds an update, and does not wait for work. The lock only notes its use."""
    monkeypatch.setattr(patch_steps, "_select_updates", lambda _: (Update("tzdata", "", "2"),))
    monkeypatch.setattr(patch_steps, "FIRST_WORK_TIMEOUT_S", 0.0)
    monkeypatch.setattr(patch_steps, "_acquire_lock", lambda *_: host.ran.append("LOCK"))
    monkeypatch.setattr(patch_steps, "_release_lock", lambda *_: host.ran.append("UNLOCK"))
    request = SavedRequest(PatchOrder("today", scheduled=True), time.time())
    state.save_state("order", request)
    return request


def status_warnings() -> dict[Code, str]:
    records_by_name = {name: state.load_state(dict[str, Any], name) or {} for name in ("open", "turn", "result")}
    return dict(read_patching({"folder": ["x"], "now": time.time(), **records_by_name}).warnings)


def test_the_schedule_steps_back_for_a_job_and_comes_again(
    host: Host, scheduled: SavedRequest, monkeypatch: pytest.MonkeyPatch
) -> None:
    held_up = []

    def find_running_work(_settings: PatcherSettings) -> tuple[dict[str, float], bool]:
        held_up.append(local_work.LEAVING_FILE.exists() or patch_steps.CLAIM_FILE.exists())
        return {"job bill of app": 600.0} if len(held_up) < 5 else {}, True

    monkeypatch.setattr(local_work, "find_running_work", find_running_work)
    patch_steps.run_request(host.facts, scheduled)
    assert (held_up, host.ran[-1]) == ([True, True, False, False, False], "UNLOCK")
    assert state.load_state(SavedRequest, "order") == scheduled
    assert not any("INSTALL" in line for line in host.ran)
    patch_steps.run_request(host.facts, scheduled, is_first_attempt=False)
    assert state.load_state(Outcome, "result") == Outcome("", patch_steps.REMEDY_WITHOUT_CHANGES, True)
    assert any("INSTALL" in line for line in host.ran)
    assert not local_work.LEAVING_FILE.exists()


def test_the_schedule_skips_its_turn_visibly_for_a_job_that_outlasts_the_window(
    host: Host, scheduled: SavedRequest, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(local_work, "find_running_work", lambda _: ({"job bill of app": 0.0}, True))
    patch_steps.run_request(host.facts, scheduled._replace(requested_at=0.0))
    assert "job bill of app was still running" in status_warnings()[Code.PATCH_MISSED]
    assert not any(word in line for line in host.ran for word in ("INSTALL", "switchover", "systemctl stop"))
    assert not local_work.LEAVING_FILE.exists()


def test_status_names_the_requests_that_a_scheduled_patch_has_cut(
    host: Host, scheduled: SavedRequest, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(patch_steps, "_drain", lambda *_: "2 requests are cut")
    host.facts = replace(host.facts, members=(LocalMember("nginx", drain=Drain(("out",), ("back",), 0.0)),))
    patch_steps.run_request(host.facts, scheduled)
    assert status_warnings() == {Code.WORK_KILLED: "in the scheduled patch, 2 requests are cut"}


def test_the_backups_that_patching_waits_for_do_not_begin_during_it() -> None:
    made = design("database: {hosts: [a, b, c]}")
    texts = {part.path: part.content for parts in made.parts.values() for part in parts if isinstance(part, File)}
    assert "pgbackrest-upkeep.service" in local_work.OTHER_WORK
    assert (
        f"ConditionPathExists=!{local_work.LEAVING_FILE}\n" in texts["/etc/systemd/system/pgbackrest-upkeep.service"]
    )


@pytest.fixture
def pending_file(host: Host, tmp_path: Path) -> Path:
    """Make tzdata an application's package."""
    migration = Migration("tzdata", ("MIGRATE",), 60.0, str(tmp_path / "unmigrated"))
    wiki = LocalMember("wiki", services=("wiki.service",), application="wiki", migration=migration)
    host.facts = replace(host.facts, members=(wiki,))
    return Path(migration.pending_file)


def test_an_updated_package_is_stopped_and_migrated_before_it_starts(host: Host, pending_file: Path) -> None:
    assert host.patch() == Outcome("", patch_steps.REMEDY_WITHOUT_CHANGES, False)
    words = ("stop -- wiki.service", "INSTALL", "MIGRATE", "systemctl start")
    order = [next(number for number, line in enumerate(host.ran) if word in line) for word in words]
    assert (order, host.ran.count("MIGRATE"), pending_file.exists()) == (sorted(order), 1, False)


@pytest.mark.parametrize("is_rollback", [False, True])
def test_after_a_failed_migration_only_a_retry_or_a_rollback_lets_it_start(
    host: Host, pending_file: Path, is_rollback: bool
) -> None:
    host.failing = "MIGRATE"
    assert "before_release of wiki failed" in host.patch().failure
    assert (state.last_turn().phase, pending_file.exists()) == (Phase.FAILED, True)
    host.failing = "nothing fails"
    patch_steps.run_request(host.facts, SavedRequest(PatchOrder("today", roll_back=is_rollback), 0.0))
    assert (state.last_turn().phase, pending_file.exists()) == (Phase.DONE, False)
    assert host.ran.count("MIGRATE") == (1 if is_rollback else 2)
