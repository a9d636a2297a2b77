"""How new and held mail share the hourly limit."""

from dataclasses import replace
from pathlib import Path

import pytest

from holdfast.engines.mail.exim.service import queues
from holdfast.engines.mail.exim.service.allowance import Allowance
from holdfast.engines.mail.queue import MailState

HOURS = 10


def simulate(per_hour: int, new_per_minute: int) -> tuple[int, int]:
    """Return how many new and held mails leave after a burst has used up the allowance."""
    allowance, new_count, held_count = Allowance(0.0, 0.0, 0.0), 0, 0
    for minute in range(1, 60 * HOURS + 1):
        allowance = allowance.refilled(per_hour, True, 60.0 * minute)
        new, held = min(int(allowance.for_new), new_per_minute), int(allowance.for_held)
        allowance = replace(allowance, total=allowance.total - new).after_held(held)
        new_count, held_count = new_count + new, held_count + held
    return new_count, held_count


@pytest.mark.parametrize("per_hour", [7, 200, 5000])
def test_held_mail_gets_the_whole_rate_or_half_of_it_in_a_flood(per_hour: int) -> None:
    budget = per_hour * HOURS
    assert 0.97 * budget <= simulate(per_hour, 0)[1] <= budget
    new_count, held_count = simulate(per_hour, 1000)
    assert new_count + held_count <= budget
    assert min(new_count, held_count) >= 0.5 * budget - per_hour / 2


def test_no_jump_of_the_clock_gives_more_than_one_hour() -> None:
    empty = Allowance(0.0, 0.0, 1e9)
    assert (empty.refilled(200, False, 0.0).total, empty.refilled(200, False, 2e9).total) == (0, 200)


def test_a_full_quarantine_takes_no_more(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    moved: list[str] = []
    monkeypatch.setattr(queues, "SPOOL", tmp_path)
    monkeypatch.setattr(queues, "MAX_MAILS", 2)
    monkeypatch.setattr(queues, "move_to", lambda _purpose, entries: moved.extend(entry.id for entry in entries))
    for name in ("quarantine.app/input/A", "held.app/input/B", "held.app/input/C"):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        for suffix in "HD":
            (tmp_path / f"{name}-{suffix}").touch()
    queues.quarantine([entry for entry in queues.list_entries() if entry.queue == "held.app"])
    assert len(moved) == 1


@pytest.mark.parametrize(("helo", "last"), [("a\r\rb", "z@x.test"), ("a", '"z\r1\rz"@x.test')])
def test_carriage_returns_do_not_hide_the_recipients_of_held_mail(tmp_path: Path, helo: str, last: str) -> None:
    recipients = (*(f"{number}@x.test" for number in range(299)), last)
    header = tmp_path / "held.app/input/A-H"
    header.parent.mkdir(parents=True)
    header.write_text("\n".join(("A-H", f"--helo_name {helo}", "XX", "300", *recipients, "", "012  Subject: Hi\n")))
    mail = queues.describe_entry(queues.SpoolEntry(header, 0.0, MailState.HELD))
    assert (mail.to, mail.subject) == (recipients, "Hi")
