"""Test results in the design document: which run counts, and what was never tried."""

from typing import Any

import pytest

from holdfast.drills.record_json import as_json
from holdfast.runner.runs import RunSummary
from holdfast.views.description.subject import Record
from tests.support import drill_results
from tests.support.description import document, row, rows, subject

pytestmark = pytest.mark.slow


def ran(command: str, figures: Any, day: int = 20, lab: bool = False, result: str = "done") -> Record:
    begun, ended = (f"2026-12-{day}T10:00:{second}+00:00" for second in ("00", "42"))
    verb, digest = command.partition(" ")[0], subject("usual").design.digest
    return Record(RunSummary("", begun, verb, digest, result, command=command, ended=ended, lab=lab), figures)


def served(per_s: float) -> Any:
    return {"application": "app", "capacity": [{"without": "", "per_s": per_s, "limit": {"what": "a disk"}}]}


def test_what_was_never_tried_says_so() -> None:
    found = rows(document("usual"), "Server failure|Other drills|Load|Restore|Security audit")
    assert [cells[2].startswith("Never tried") for cells in found] == [True] * 5


def test_a_run_that_broke_off_is_not_hidden() -> None:
    assert row(document("usual", "", ran("load", {}, result="failed: no")), "Load")[2] == "inconclusive"


def test_a_broken_drill_is_on_the_first_pages() -> None:
    text = document("usual", "", ran("prove", as_json(drill_results.proof()), lab=True))
    assert "FAILED on 2026-12-20 in a lab: other drills" in text.partition("## 1.")[0]


def test_a_lab_neither_proves_the_load_nor_hides_real_servers() -> None:
    answers, lab = "traffic: 100 requests a second", ran("load", served(9000), 21, lab=True)
    assert row(document("usual", answers, lab), "Load")[2:] == ["", "on 2026-12-21 in a lab"]
    text = document("usual", answers, ran("load", served(50)), lab)
    assert row(text, "Load")[2:] == ["FAILED", "on 2026-12-20 on the real servers"]
    assert "These tests have failed: load." in text


def test_the_latest_restore_counts_and_another_design_is_marked() -> None:
    good, bad = ran("backup prove", {}), ran("restore --latest", {}, 21, result="failed: no")
    assert row(document("usual", "", good), "Restore")[1:3] == ["holdfast backup prove took 42 s", "passed"]
    assert row(document("usual", "", good, bad), "Restore")[2] == "FAILED"
    assert row(document("early", "", good), "Restore")[3].endswith("before the latest change")


@pytest.mark.parametrize(
    ("severity", "unknown", "result"), [("low", [], "passed"), ("low", [{}], "inconclusive"), ("high", [], "FAILED")]
)
def test_an_audit_passes_only_if_it_saw_everything(severity: str, unknown: Any, result: str) -> None:
    audit = ran("audit", {"findings": [{"severity": severity}], "unknown": unknown})
    assert row(document("usual", "", audit), "Security audit")[2] == result
