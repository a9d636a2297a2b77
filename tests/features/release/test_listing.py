"""The list of releases, a rollback to any that is kept, and their announcements."""

import json
import subprocess

import pytest

from holdfast.common.errors import Exit
from holdfast.core.contract.probes import Output
from holdfast.state.git import read_commit
from holdfast.state.release_log import record_old_code_failure
from tests.support.cli import Desk, Settled, a_shop, interrupt, released

pytestmark = pytest.mark.slow


@pytest.fixture
def desk(tmp_path, monkeypatch, capsys):
    a_shop(tmp_path)
    return released(Desk(tmp_path, monkeypatch, capsys), "", "second", "third")


def git(folder, *words):
    argv = ("git", "-C", folder, "-c", "user.name=Ann", "-c", "user.email=ann@example.org", *words)
    return subprocess.run(argv, check=True, capture_output=True, text=True).stdout.strip()


def commit(folder, subject):
    git(folder, "init")
    git(folder, "add", "-A")
    git(folder, "commit", "-m", subject)
    return git(folder, "rev-parse", "HEAD")


def listed(desk):
    return json.loads(desk.holdfast("release", "list", "-o", "json")[1])["releases"]


def live(desk):
    (name,) = {machine.live[-12:] for machine in desk.machines.values()}
    return name


def test_releases_are_listed_with_operator_commit_and_outcome(desk):
    desk.monkeypatch.setenv("HOLDFAST_OPERATOR", "ann")
    desk.paint("good")
    good_commit = commit(desk.folder, "Paint it [red]")
    assert desk.holdfast("release", "-y")[0] == Exit.OK
    desk.paint("bad")
    desk.machines["a"].fails_at = "link:/opt/holdfast/app/current"
    assert desk.holdfast("release", "-y")[0] == Exit.ERROR
    *_, good, bad = listed(desk)
    assert (good["by"], good["outcome"], good["state"]) == ("ann", "released", "live")
    assert good["commit"] == {"id": good_commit, "subject": "Paint it [red]", "is_dirty": False}
    assert (bad["outcome"][:13], bad["state"], bad["commit"]["is_dirty"]) == ("rolled back: ", "", True)
    assert f"{good_commit[:8]}+ Paint it [red]" in desk.holdfast("release", "list")[1]

    desk.machines["a"].fails_at = ""
    assert desk.holdfast("release", "-y")[0] == Exit.OK
    assert desk.holdfast("release", "rollback", good_commit[:7], "-y")[0] == Exit.OK
    assert live(desk) == good["release"][:12]
    last = listed(desk)[-1]
    assert (last["outcome"], last["state"], last["commit"]) == ("restored by a rollback", "live", good["commit"])


@pytest.mark.parametrize("names_target_again", [True, False])
def test_an_interrupted_rollback_keeps_its_target(desk, names_target_again):
    first = desk.line()[0]
    said = interrupt(desk, "core.apply.converge.apply", "release", "rollback", first[:8])
    assert f"release rollback {first[:8]} again" in said
    assert desk.holdfast("release", "rollback", *[first[:8]] * names_target_again, "-y")[0] == Exit.OK
    assert (desk.line(), live(desk)) == ((first,), first[:12])


def test_a_rollback_that_version_1_1_began_is_continued(desk):
    line = desk.line()
    interrupt(desk, "core.apply.converge.apply", "release", "rollback")
    (desk.folder / ".holdfast/rollback-app").write_text(json.dumps({"line": line}))
    assert desk.holdfast("release", "rollback", "-y")[0] == Exit.OK
    assert desk.line() == line[:2]


def test_releases_from_before_the_log_are_listed_and_can_be_restored(desk):
    for path in desk.folder.glob(".holdfast/runs/*/run.json"):
        path.write_text(json.dumps({k: v for k, v in json.loads(path.read_text()).items() if k != "releases"}))
    rows = listed(desk)
    assert [row["state"] for row in rows] == ["kept", "kept", "live"]
    assert desk.holdfast("release", "rollback", rows[0]["release"], "-y")[0] == Exit.OK
    assert live(desk) == rows[0]["release"][:12]


def test_an_unknown_release_is_refused_with_the_choices(desk):
    before, first = desk.files(), desk.line()[0]
    for target in ("feedface", first[:2]):
        code, _, said = desk.holdfast("release", "rollback", target, "-y")
        assert (code, first[:12] in said, desk.files()) == (Exit.USAGE, True, before)


def test_a_rollback_across_a_breaking_migration_warns(desk):
    record_old_code_failure(desk.folder / "cluster.yaml", "app", "/save/ answers 500")
    desk.paint("fourth")
    desk.holdfast("release", "-y")
    assert "/save/ answers 500" in desk.holdfast("release", "list")[1]
    assert "/save/" not in desk.holdfast("release", "rollback", answer="no")[2]
    for name in desk.line()[:2]:
        assert "/save/ answers 500" in desk.holdfast("release", "rollback", name[:12], answer="no")[2]


def test_only_receivers_that_ask_are_told_and_a_failure_to_tell_fails_no_release(desk):
    def announcements():
        return [text for machine in desk.machines.values() for text in machine.done if "api/v2/alerts" in text]

    file = desk.folder / "cluster.yaml"
    (desk.folder / "chat.url").write_text("https://chat.example.org/hook\n")
    metrics = "  metrics: {alerts: [{slack: chat.url, releases: false}]}\n"
    file.write_text(file.read_text().replace("  cache:", f"{metrics}  cache:"))
    assert (desk.holdfast("release", "rollback", "-y")[0], announcements()) == (Exit.OK, [])
    file.write_text(file.read_text().replace("releases: false", "releases: true"))
    commit(desk.folder, "Tell <!channel>")
    assert desk.holdfast("release", "-y")[0] == Exit.OK
    (told,) = announcements()
    assert f"app {live(desk)}: released" in told
    assert "Tell (!channel)" in told
    answer = Settled.answer
    refusal = Output(7, stderr="connection refused")
    desk.monkeypatch.setattr(
        Settled, "answer", lambda self, argv, stdin: refusal if "api/v2" in argv[-1] else answer(self, argv, stdin)
    )
    code, _, said = desk.holdfast("release", "rollback", "-y")
    assert (code, "could not be announced: connection refused" in said) == (Exit.OK, True)


def test_reading_a_commit_runs_no_program_of_the_project(tmp_path):
    assert read_commit(tmp_path) is None
    git(tmp_path, "init")
    assert read_commit(tmp_path) is None
    (tmp_path / ".gitattributes").write_text("* filter=a=b\n")
    (tmp_path / "page").write_text("one")
    commit(tmp_path, "First")
    for key in ("filter.a=b.clean", "filter.a=b.process", "core.fsmonitor"):
        git(tmp_path, "config", key, "touch ran")
    (tmp_path / "page").write_text("two")
    assert read_commit(tmp_path).is_dirty
    assert not (tmp_path / "ran").exists()
