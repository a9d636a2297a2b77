"""A plan begins with what the developer changed, and folds the rest without hiding a risk."""

from dataclasses import replace

from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import Effect, key_of
from holdfast.core.design.render import describe_part
from holdfast.core.plan.output import plan_lines
from holdfast.core.plan.plan import Change, Plan
from tests.support.cli import Desk, a_shop, released
from tests.support.cluster_files import build_design

FILE = """\
name: toy
hosts: {a: 10.77.0.11}
layers:
  app: {source: site, command: serve, before_release: "sh -c 'one; two'"}
"""
UNIT = "file:/etc/systemd/system/app.service"


def release_plan():
    reasons = {
        "archive:": "",
        "once:": " (not done yet)",
        "link:/opt": " (it points elsewhere)",
        "file:/etc/holdfast/app.env": " (changes KEY, adds low)",
        "file:/etc/holdfast/app-before-release.env": " (changes KEY, adds low)",
        UNIT: " (content)",
    }
    member = Member("app", "a")
    changes = tuple(
        Change(member, key_of(part), "~" if reason else "+", Effect.RESTART, describe_part(part) + reason)
        for part in build_design(FILE).parts[member]
        for key, reason in reasons.items()
        if key_of(part).startswith(key) and ".d/" not in key_of(part)
    )
    return Plan("toy", "f" * 64, changes, edits=("changes layers.app.command",))


def text_of(plan, diffs=None):
    return "\n".join(line.text.plain for line in plan_lines(plan, diffs).lines)


def test_a_release_is_told_in_the_words_of_a_developer():
    assert text_of(release_plan()).splitlines()[2:10] == [
        "In short:",
        "  app: its environment changes KEY, adds low",
        "  app: first runs, once: sh -c 'one; two'",
        f"  app: release {build_design(FILE).spec.sources['app'].digest[:12]}",
        "  the cluster file changes layers.app.command",
        "",
        "  ~ app@a",
        "      ~ variables, the release, before_release, unit app.service  [restart]",
    ]
    assert "/etc/systemd/system/app.service" in text_of(release_plan(), diffs=True)


def test_drift_and_an_outage_are_never_folded():
    (unit,) = (change for change in release_plan().changes if change.key == UNIT)
    outage = replace(unit, description=f"{unit.description}; no other member can take over meanwhile")
    for change in (replace(unit, drift=True), replace(unit, action="-"), outage):
        assert change.description in text_of(Plan("toy", "f" * 64, (change,)))


def test_edited_options_are_named_until_they_are_applied(tmp_path, monkeypatch, capsys):
    a_shop(tmp_path)
    desk, file = released(Desk(tmp_path, monkeypatch, capsys), "", "second"), tmp_path / "cluster.yaml"
    edited = "command: python3 -u -m shop, environment: {COLOUR: red},"
    file.write_text(file.read_text().replace("command: python3 -m shop,", edited))
    desk.paint("third")
    assert (
        "changes layers.app.command, adds layers.app.environment.COLOUR" in desk.holdfast("release", answer="no")[1]
    )
    assert desk.holdfast("release", "-y")[0] == 0
    desk.paint("fourth")
    assert "the cluster file" not in desk.holdfast("release", answer="no")[1]
