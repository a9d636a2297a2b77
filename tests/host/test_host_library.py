"""The library of the code on servers: commands, waits, locks and records, with real processes and files."""

import math
import time
from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import Enum
from pathlib import Path
from typing import Any, Literal, NamedTuple

import pytest

from holdfast.host import commands, locks, records, waiting
from holdfast.host.errors import HostError, TimedOutError


def is_gone(pid: int) -> bool:
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] == "Z"
    except OSError:
        return True


def test_a_command_is_fed_and_its_output_is_text() -> None:
    assert commands.output(("cat",), 30, stdin_data=b"caf\xc3\xa9 \xff") == "café \ufffd"
    assert commands.output(("cat",), 30) == ""


def test_a_failure_names_the_program_and_its_last_words_but_no_argument() -> None:
    with pytest.raises(HostError, match=r"^sh: exit code 3: one / two$"):
        commands.output(("/bin/sh", "-c", "echo one >&2; echo two >&2; exit 3", "secret"), 30)
    assert commands.run(("/no/such/program",), 30).exit_code == commands.NOT_FOUND


@pytest.mark.slow
def test_at_its_timeout_a_command_ends_with_all_that_it_has_started(tmp_path: Path) -> None:
    result = commands.run(("sh", "-c", "setsid sleep 600 & echo $! >pid; wait"), 1, cwd=tmp_path)
    assert result.timed_out
    assert waiting.holds_within(lambda: is_gone(int((tmp_path / "pid").read_text())), 10)
    with pytest.raises(TimedOutError):
        result.stdout_or_raise()


def test_a_command_that_is_read_while_it_runs_has_a_timeout_too() -> None:
    def read() -> None:
        with commands.spawn(("sleep", "600"), 0.2) as process:
            assert process.stdout
            process.stdout.read()

    with pytest.raises(TimedOutError, match="sleep timed out"):
        read()


def test_a_command_does_not_outlive_its_block() -> None:
    with commands.spawn(("sleep", "600"), waiting.FOREVER) as process:
        pass
    assert is_gone(process.pid)


def test_a_pipe_fails_when_either_end_does() -> None:
    assert commands.pipe(("echo", "rows"), ("cat",), 30).stdout_or_raise() == "rows\n"
    assert "torn" in commands.pipe(("sh", "-c", "echo half; echo torn >&2; exit 1"), ("cat",), 30).failure
    assert commands.pipe(("yes",), ("sh", "-c", "exit 4"), 30).exit_code == 4
    assert not commands.pipe(("yes",), ("true",), 30).ok


def test_a_wait_returns_what_it_waited_for_or_says_what_that_was() -> None:
    answers = iter((None, "", "a"))
    assert waiting.wait_until("a leader", lambda: next(answers), 30, 0.001) == "a"
    with pytest.raises(TimedOutError, match=r"timed out after 0\.05 s waiting for a leader"):
        waiting.wait_until("a leader", lambda: None, 0.05)


def test_a_wait_looks_once_more_at_its_timeout() -> None:
    ready = time.monotonic() + 0.05
    assert waiting.holds_within(lambda: time.monotonic() >= ready, 0.05, interval_s=600)


def test_a_lock_has_one_holder(tmp_path: Path) -> None:
    with (
        locks.hold_lock(tmp_path / "lock", 0),
        pytest.raises(locks.LockBusyError),
        locks.hold_lock(tmp_path / "lock", 0.1),
    ):
        pass
    with locks.hold_lock(tmp_path / "lock", 0):
        pass


class Phase(Enum):
    PREPARED = "prepared"


class Position(NamedTuple):
    file: Path
    offset: int


@dataclass(frozen=True, slots=True)
class Journal:
    phase: Phase
    at: float = 0.0
    kind: Literal["full", "incremental"] = "full"
    position: Position | None = None
    hosts: Mapping[str, tuple[int, ...]] = field(default_factory=dict)


def test_a_record_comes_back_as_it_was_written(tmp_path: Path) -> None:
    journal = Journal(Phase.PREPARED, math.pi, "incremental", Position(Path("/a"), 4), {"a": (1, 2)})
    records.write(tmp_path / "journal", journal)
    assert records.read(Journal, tmp_path / "journal") == journal
    assert records.read_or(Journal, tmp_path / "none", journal) is journal


def test_a_record_of_another_version_is_read() -> None:
    assert records.parse(Journal, '{"phase": "prepared", "at": 1, "new": []}') == Journal(Phase.PREPARED, 1.0)


@pytest.mark.parametrize(
    "wrong",
    [{"phase": "secret"}, {"at": "secret"}, {"at": True}, {"kind": "secret"}, {"position": {}}, {"hosts": {"a": 1}}],
)
def test_a_malformed_record_is_refused_by_the_name_of_its_field(wrong: dict[str, Any]) -> None:
    with pytest.raises(records.MalformedError, match=f"Journal.{next(iter(wrong))}") as caught:
        records.load(Journal, {"phase": "prepared"} | wrong)
    assert "secret" not in str(caught.value)
