"""Releases change when they are put live, and not when somebody only looks, says no, or cannot begin."""

import re
from pathlib import Path
from unittest.mock import AsyncMock

import pytest

from holdfast.common.errors import Exit
from holdfast.config.sources.recipe import REBUILD_VARIABLE
from holdfast.core.cluster import Cluster
from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import Effect
from holdfast.core.errors import RunError
from holdfast.core.plan.plan import Change, Plan
from holdfast.state.releases import Releases
from tests.support.cli import Desk, a_shop, interrupt, released

pytestmark = pytest.mark.slow


@pytest.fixture
def desk(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> Desk:
    """A cluster with a release that is live, and a newer one in the source directory."""
    a_shop(tmp_path)
    made = released(Desk(tmp_path, monkeypatch, capsys), "")
    made.paint("second")
    return made


@pytest.fixture
def settled(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> Desk:
    """The same with the newer release live, too."""
    a_shop(tmp_path)
    return released(Desk(tmp_path, monkeypatch, capsys), "", "second")


ANSWERS = pytest.mark.parametrize(
    ("answer", "code"), [("no", Exit.ERROR), ("", Exit.ERROR), ("^C", Exit.INTERRUPTED)]
)


@ANSWERS
def test_a_release_that_is_not_confirmed_leaves_no_trace(desk: Desk, answer: str, code: Exit) -> None:
    before = desk.files()
    ended, _, said = desk.holdfast("release", answer=answer)
    assert (ended, desk.files()) == (code, before)
    assert "nothing was changed" in said
    assert desk.holdfast("plan", "--exit-code")[0] == Exit.OK


@ANSWERS
def test_a_rollback_that_is_not_confirmed_leaves_no_trace(settled: Desk, answer: str, code: Exit) -> None:
    before = settled.files()
    assert len(settled.line()) == 2
    ended, _, said = settled.holdfast("release", "rollback", answer=answer)
    assert (ended, settled.files()) == (code, before)
    assert "nothing was changed" in said


def test_nobody_there_to_ask_changes_nothing(settled: Desk) -> None:
    before = settled.files()
    ended, _, said = settled.holdfast("release", "rollback")
    assert (ended, settled.files()) == (Exit.ERROR, before)
    assert "add --yes" in said


def test_a_locked_cluster_and_a_silent_host_change_nothing(desk: Desk) -> None:
    line = desk.line()
    desk.machines["b"].locked = True
    assert desk.holdfast("release", "-y")[0] == Exit.LOCKED
    assert desk.line() == line
    desk.down = {"c"}
    ended, _, said = desk.holdfast("release", "-y")
    assert (ended, desk.line()) == (Exit.DEGRADED, line)
    assert "nothing was released" in said


def test_a_rollback_and_the_release_once_more(settled: Desk) -> None:
    first, second = settled.line()
    assert settled.holdfast("release", "rollback", "-y")[0] == Exit.OK
    assert {machine.live[-12:] for machine in settled.machines.values()} == {first[:12]}
    assert settled.line() == (first,)
    ended, _, said = settled.holdfast("release", "rollback", "-y")
    assert (ended, "no earlier release" in said) == (Exit.ERROR, True)
    assert settled.holdfast("release", "-y")[0] == Exit.OK
    assert settled.line() == (first, second)


def test_an_unfit_rollback_ends_with_the_release_that_was_live(settled: Desk) -> None:
    first, second = settled.line()
    for machine in settled.machines.values():
        machine.unfit = first[:12]
    ended, _, said = settled.holdfast("release", "rollback", "-y", "--timeout", "1")
    assert ended == Exit.ERROR
    assert f"going back to {second[:12]}" in said
    assert settled.line() == (first, second)
    assert {machine.live[-12:] for machine in settled.machines.values()} == {second[:12]}
    assert (settled.folder / f".holdfast/releases/{second}.tar.gz").exists()


def test_a_rollback_that_fails_too_leaves_no_host_drained(desk: Desk) -> None:
    # With its database gone, every release is unfit.
    desk.monkeypatch.setattr("tests.support.cli.http_answer", lambda _body: {"error": "refused"})
    desk.monkeypatch.setattr("holdfast.core.apply.converge._is_serving", lambda *_: True)
    ended, _, said = desk.holdfast("release", "-y", "--timeout", "1")
    assert (ended, "going back" in said, "live again" in said) == (Exit.ERROR, True, False)
    drains = [command.split()[1:3] for command in desk.machines["a"].done if "edge-drain " in command]
    assert drains[0][0] == "out"
    assert set({server: action for action, server in drains}.values()) == {"back"}


def test_a_source_that_changes_meanwhile_is_not_released(desk: Desk, monkeypatch: pytest.MonkeyPatch) -> None:
    line = desk.line()
    monkeypatch.setattr("holdfast.features.release.steps.confirm", lambda *_: desk.paint("third"))
    ended, _, said = desk.holdfast("release")
    assert (ended, desk.line()) == (Exit.ERROR, line)
    assert "has changed since the plan was shown" in said


def test_a_restart_is_one_of_all_members_of_a_layer(settled: Desk) -> None:
    for machine in settled.machines.values():
        machine.restarted.clear()
    code, shown, _ = settled.holdfast("app", "restart", "-y")
    assert (code, "restart app" in shown) == (Exit.OK, True)
    assert [machine.restarted for machine in settled.machines.values()] == [
        ["app.service", "app-stray-data.timer"]
    ] * 3
    assert settled.holdfast("plan", "--exit-code")[0] == Exit.OK
    code, _, said = settled.holdfast("app", "restart", "--layer", "shop", "-y")
    assert (code, "has no layer shop" in said) == (Exit.USAGE, True)


def test_what_was_never_live_is_taken_as_it_lies_there_now(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    a_shop(tmp_path)
    made = Desk(tmp_path, monkeypatch, capsys)
    for machine in made.machines.values():
        machine.live, machine.unfit = "/nothing", ""
        machine.fails_at = "link:/opt/holdfast/app/current"
    assert made.holdfast("apply", "-y")[0] == Exit.ERROR
    made.paint("mended")
    for machine in made.machines.values():
        machine.fails_at = ""
    assert made.holdfast("apply", "-y")[0] == Exit.OK
    (first,) = made.line()
    assert {machine.live[-12:] for machine in made.machines.values()} == {first[:12]}
    # From now on only a release changes it.
    made.paint("later")
    ended, _, said = made.holdfast("apply", "-y")
    assert (ended, "differs from the live release" in said, made.line()) == (Exit.OK, True, (first,))


def test_a_release_runs_no_migration_of_another_application(desk: Desk) -> None:
    pending = Change(Member("wiki", "a"), "once:before release", "~", Effect.NONE, "migrate")
    desk.monkeypatch.setattr(Cluster, "plan", AsyncMock(return_value=Plan("shop", "0" * 64, (pending,))))
    assert "other changes to make first (wiki@a)" in desk.holdfast("release", "-y")[2]


@pytest.mark.parametrize("verb", ["apply", "release"])
def test_the_state_is_uploaded_once_after_a_cut_behind_the_last_change(desk: Desk, verb: str) -> None:
    interrupt(desk, "core.host_changes.transition.write_layout", "release")
    uploads = [desk.machines["a"].kept["current"]]
    for _ in range(2):
        assert desk.holdfast(verb)[0] == Exit.OK
        uploads.append(desk.machines["a"].kept["current"])
    assert uploads[0] != uploads[1] == uploads[2]


@pytest.mark.parametrize("at", ["core.apply.converge.apply", "core.host_changes.transition.write_layout"])
def test_an_interrupted_rollback_goes_back_one_release(settled: Desk, at: str) -> None:
    line = settled.line()
    settled.paint("third")
    settled.holdfast("release", "-y")
    assert "holdfast release rollback again" in interrupt(settled, at, "release", "rollback")
    for left in (line, line[:1]):
        assert (settled.holdfast("release", "rollback", "-y")[0], settled.line()) == (Exit.OK, left)
        assert {machine.live[-12:] for machine in settled.machines.values()} == {left[-1][:12]}


def test_patching_despite_an_unknown_application_names_the_known_ones(desk: Desk) -> None:
    code, _, said = desk.holdfast("host", "patch", "--despite", "wiki")
    assert (code, "--despite takes one of: app" in said) == (Exit.USAGE, True)


def interrupted_rollback(desk: Desk) -> Releases:
    assert desk.holdfast("release", "-y")[0] == Exit.OK
    interrupt(desk, "core.apply.converge.apply", "release", "rollback")
    return Releases.beside(desk.folder / "cluster.yaml")


def test_a_resumed_rollback_that_cannot_begin_does_not_bring_the_bad_release_back(desk: Desk) -> None:
    releases = interrupted_rollback(desk)
    line = releases.history("app")
    desk.monkeypatch.setattr(Cluster, "carry_out", AsyncMock(side_effect=RunError("a does not answer")))
    assert desk.holdfast("release", "rollback", "-y")[0] == Exit.ERROR
    assert releases.history("app") == line


def test_an_apply_finishes_a_rollback(desk: Desk) -> None:
    releases = interrupted_rollback(desk)
    assert releases.history_before_rollback("app") != releases.history("app")
    assert desk.holdfast("apply", "-y")[0] == Exit.OK
    assert releases.history_before_rollback("app") == releases.history("app")


def test_a_rebuild_is_a_new_release_of_the_same_source(desk: Desk, tmp_path: Path) -> None:
    async def build(cluster: Cluster, _layer, recipe, release, source) -> None:
        are_fresh.append(REBUILD_VARIABLE in recipe.environment)
        Releases.beside(cluster.file).store(release, lambda: source)

    are_fresh: list[bool] = []
    assert "has no image to rebuild" in desk.holdfast("release", "--rebuild", "-y")[2]
    (tmp_path / "examples/shop/Dockerfile").write_text("FROM python\n")
    file = tmp_path / "cluster.yaml"
    file.write_text(re.sub(r"packages: \[[^]]*\]", "image: Dockerfile", file.read_text()))
    desk.monkeypatch.setattr(Cluster, "build", build)
    for options in ((), ("--rebuild",)):
        ended, _, said = desk.holdfast("release", "-y", *options)
        assert ended == Exit.OK, said
    _, first, second = desk.line()
    assert {machine.live[-12:] for machine in desk.machines.values()} == {second[:12]} != {first[:12]}
    assert "nothing to change" in desk.holdfast("release", "-y")[2]
    assert "changed after" not in desk.holdfast("apply", "-y")[2]
    assert are_fresh == [False, True]
