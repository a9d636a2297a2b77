"""When a member may replace data that it cannot read. tests/lab/test_mariadb_imports.py has real servers."""

import fcntl
import signal
from dataclasses import dataclass, field
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from holdfast.engines.database.mariadb.service import unreadable
from holdfast.engines.database.mariadb.service.datadir import QUARANTINE
from holdfast.engines.database.mariadb.service.facts import MembershipRecord
from holdfast.engines.database.mariadb.service.state import MemberState
from holdfast.host.commands import TIMED_OUT, Result
from holdfast.host.errors import HostError

SOUND = MemberState(role="replica", cluster="one")
FACTS: Any = SimpleNamespace(other_members=("a", "b"))


@dataclass
class Member:
    """A member whose server fails on its own data, and works on an empty database."""

    data_dir: Path
    others: list[MemberState] = field(default_factory=lambda: [SOUND, SOUND])
    exit_code: int = 1
    empty_exit_code: int = 0
    space_problem: str = ""
    synced_view_id: str = "7"

    def repair(self) -> None:
        def open_data(data_dir: Path) -> Result:
            return Result("mariadbd", self.exit_code if data_dir == self.data_dir else self.empty_exit_code)

        unreadable.quarantine_unreadable_data(FACTS, open_data, lambda _: None)


@pytest.fixture
def member(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Member:
    member = Member(tmp_path)
    (tmp_path / "app").mkdir()
    (tmp_path / "ibdata1").write_text("old")
    replacements = {
        "DATA": tmp_path,
        "REBUILT_FILE": tmp_path / ".copies/rebuilt",
        "EMPTY_DATABASE": tmp_path / ".copies/empty",
        "fetch_states": lambda *_: dict(enumerate(member.others)),
        "check_space": lambda _: member.space_problem,
        "read_membership_record": lambda _: MembershipRecord(synced_view_id=member.synced_view_id),
    }
    for name, value in replacements.items():
        monkeypatch.setattr(unreadable, name, value)
    return member


def test_the_data_is_kept_and_replaced_again_only_after_it_has_worked(member: Member) -> None:
    member.repair()
    assert [path.read_text() for path in member.data_dir.glob(f"{QUARANTINE}/*/ibdata1")] == ["old"]
    with pytest.raises(HostError, match="never worked"):
        member.repair()
    member.synced_view_id = "8"
    member.repair()


@pytest.mark.parametrize(
    ("name", "value", "doubt"),
    [
        ("others", [SOUND], "fewer than two"),
        ("others", [SOUND, MemberState(cluster="one")], "fewer than two"),
        ("others", [SOUND, MemberState(role="replica", cluster="one", damage="a page")], "fewer than two"),
        ("others", [SOUND, MemberState(role="writer", cluster="two")], "fewer than two"),
        ("exit_code", 0, "did not recur"),
        ("exit_code", TIMED_OUT, "did not recur"),
        ("exit_code", -signal.SIGKILL, "did not recur"),
        ("empty_exit_code", 1, "empty database too"),
        ("space_problem", "the disk is full", "could not be kept"),
    ],
)
def test_in_doubt_the_data_stays(member: Member, name: str, value: object, doubt: str) -> None:
    setattr(member, name, value)
    with pytest.raises(HostError, match=doubt):
        member.repair()
    assert (member.data_dir / "ibdata1").read_text() == "old"


def test_the_data_of_a_running_server_stays(member: Member) -> None:
    with (member.data_dir / "ibdata1").open("a") as file:
        fcntl.lockf(file, fcntl.LOCK_EX)
        with pytest.raises(HostError, match="another process"):
            member.repair()
