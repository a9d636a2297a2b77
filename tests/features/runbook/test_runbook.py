"""The runbook fits the code, and every alert leads to its section."""

import re
import shlex
from pathlib import Path

import pytest
from typer.testing import CliRunner

from holdfast.cli import app
from holdfast.cli.dispatch import load_command
from holdfast.cli.verbs import all_verbs
from holdfast.core.contract.parts import RUNBOOK
from holdfast.core.contract.probes import Reading, State
from holdfast.core.contract.warnings import Code
from holdfast.core.opening import cluster_of
from holdfast.core.status.output import problem_report
from holdfast.core.status.status import derive_status
from holdfast.engines.metrics.prometheus.alerts import DEDICATED_ALERTS
from holdfast.features.runbook.output import DOCS, DOCUMENTS, read_sections, runbook_page
from scripts import alerts_page
from tests.support import project
from tests.support.alerts import TEXT, design, settings
from tests.support.runbook import commands


@pytest.mark.parametrize("page", [*DOCUMENTS, "how-to/go-live.md"])
def test_every_command_parses(page: str) -> None:
    found = commands((DOCS / page).read_text())
    assert len(found) > 10
    for line in dict.fromkeys(found):
        words = shlex.split(line.partition(" >")[0], comments=True)[1:]
        length = max(each for each in (1, 2, 3) if " ".join(words[:each]) in all_verbs())
        verb = " ".join(words[:length])
        assert all_verbs()[verb].examples, line
        load_command(verb).make_context(line, words[length:])


def test_the_messages_that_readers_look_up_exist() -> None:
    source = "".join(path.read_text() for path in project.modules().values())
    cells = re.findall(r"^\| (.+?) \|", (DOCS / "troubleshooting.md").read_text(), re.MULTILINE)
    quoted = {each for cell in cells for each in re.findall(r"`(.+?)`", cell) if " " in each}
    assert {each for each in quoted if each not in source} == {"avail Mem"}, "that one is top's"


def test_every_alert_has_a_section() -> None:
    assert set(alerts_page.written()) == set(alerts_page.alerts()), "see alerts.md of the component"


def test_every_warning_has_a_section_with_its_meaning_and_a_remedy() -> None:
    headings = re.findall(r"^## (.+)", (DOCS / "reference/warnings.md").read_text(), re.MULTILINE)
    assert headings == [code.name for code in Code]
    for code in Code:
        text = " ".join(read_sections()[code.name.lower()].split())
        assert f"{code.value}. ".lower() in text.lower()
        assert DEDICATED_ALERTS.get(code, "") in text


def test_a_console_gets_the_web_page(tmp_path: Path) -> None:
    assert cluster_of(tmp_path / "cluster.yaml", design()).render_local_values()[RUNBOOK] == runbook_page()


def test_every_link_of_the_web_page_stays_on_it() -> None:
    page = runbook_page()
    targets = set(re.findall(r'<a href="(.*?)"', page))
    assert {"#hostdown", "#warnings"} < targets <= {f"#{each}" for each in re.findall(r' id="(.+?)"', page)}


@pytest.mark.parametrize(
    ("option", "page"),
    [
        ("keep: 9d", None),
        ("page: {public: true}", "https://10.5.0.1:8443/runbook"),
        ("page: {public: true}\n    runbook_url: https://example.org/r.html", "https://example.org/r.html"),
    ],
)
def test_an_alert_leads_to_its_section(option: str, page: str | None) -> None:
    groups = settings(design(f"{TEXT}    {option}\n"), "a", "rules.yml")["groups"]
    told = {rule["alert"]: rule["annotations"] for group in groups for rule in group["rules"] if "alert" in rule}
    assert told["HostDown"]["runbook"] == "holdfast runbook hostdown"
    assert told["HostDown"].get("runbook_url") == (page and f"{page}#hostdown")
    assert told["MemberWarning"].get("runbook_url") == (
        page and page + '#{{ or $labels.code "MemberWarning" | toLower }}'
    )
    assert "runbook" not in told["Heartbeat"]


@pytest.mark.parametrize(
    ("topic", "exit_code", "said"),
    [
        ("", 0, "→ A disk is full [holdfast runbook a-disk-is-full]"),
        ("HostDown", 0, "cannot reach this server"),
        ("JOB_FAILED", 0, "[holdfast runbook jobs-do-not-run]"),
        ("full disk", 0, "--inodes"),
        ("HostDwon", 2, "hostdown?"),
    ],
)
def test_the_terminal_has_the_runbook_too(topic: str, exit_code: int, said: str) -> None:
    done = CliRunner().invoke(app, ["runbook", *topic.split()])
    assert done.exit_code == exit_code
    assert said in done.output


@pytest.mark.parametrize(
    ("reading", "points"),
    [
        (Reading(State.OK), False),
        (Reading(State.DOWN), True),
        (Reading(State.OK, warnings={Code.BACKUP_FAILED: "no room"}), True),
    ],
)
def test_status_points_to_the_runbook_unless_the_cluster_is_healthy(reading: Reading, points: bool) -> None:
    made = design()
    lines = problem_report(derive_status(made, dict.fromkeys(made.members, reading)))
    assert any("holdfast runbook" in each.text.plain for each in lines) == points
