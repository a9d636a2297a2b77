"""What may go on during a drill: which operations a cluster has, and the versions that a drill releases."""

import asyncio
import shutil
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest

from holdfast.common.event import Event
from holdfast.config.load import source_digest
from holdfast.config.sources.project_folder import ProjectFolder
from holdfast.core.design.design import Design
from holdfast.core.errors import GateError, RunError
from holdfast.core.opening import open_design
from holdfast.state.releases import Releases
from holdfast.testing.drills import maintenance_steps
from holdfast.testing.drills.maintenance import ChangeCallback, Maintenance, MaintenanceResult, MaintenanceRun
from holdfast.testing.drills.maintenance_steps import MARKER_FILE, maintenance_of
from holdfast.testing.drills.scenario import APPLY, BAD_RELEASE, RELEASE, SWITCHOVER
from tests.support.project import ROOT


@pytest.fixture
def live(tmp_path: Path) -> Path:
    """A cluster file whose application was released once."""
    shutil.copytree(ROOT / "examples/shop", tmp_path / "examples/shop", ignore=shutil.ignore_patterns("__pycache__"))
    shutil.copy(ROOT / "cluster.yaml", tmp_path / "cluster.yaml")
    shop = tmp_path / "examples/shop"
    releases = Releases.beside(tmp_path / "cluster.yaml")
    releases.store(source_digest(ProjectFolder(shop)), lambda: ProjectFolder(shop).list_files())
    releases.select_releases({"app": source_digest(ProjectFolder(shop))})
    releases.mark_live()
    return tmp_path / "cluster.yaml"


@dataclass
class Fake:
    """A cluster with one design, as its operator handles it."""

    plan: Callable[[], Any]
    apply: Callable[..., Any]
    on_event: Callable[[Event], None] = lambda _: None


class Cluster:
    """Notes what is applied to it, each with the files of its release; one that lacks the application is sick."""

    def __init__(self, file: Path, folder: Path) -> None:
        self.file = file
        self.folder = folder
        self.applied: list[tuple[str, frozenset[str]]] = []
        self.in_force = open_design(file).digest
        self.sees_sickness = True

    def of(self, _file: Path, design: Design, _gate_s: float = 0.0) -> Any:
        async def plan() -> Any:
            return SimpleNamespace(is_empty=design.digest == self.in_force, unreachable={})

        async def apply(_plan: object, verb: str = "apply") -> None:
            digest = design.spec.sources["app"].digest
            there = self.folder / str(len(self.applied))
            there.mkdir(parents=True)
            Releases.beside(self.file).unpack(digest, there)
            assert source_digest(ProjectFolder(there)) == digest
            files = frozenset(each.relative_to(there).as_posix() for each in there.rglob("*") if each.is_file())
            self.applied.append((verb, files))
            self.in_force = design.digest
            if self.sees_sickness and "shop/__main__.py" not in files:
                raise GateError("app@a is not healthy\nand more")

        return Fake(plan, apply)


@pytest.fixture
def cluster(live: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Cluster:
    made = Cluster(live, tmp_path / "unpacked")
    monkeypatch.setattr(maintenance_steps, "cluster_of", made.of)
    return made


def own_files() -> frozenset[str]:
    return frozenset(name for name, _, _ in ProjectFolder(ROOT / "examples/shop").list_files())


def test_a_cluster_with_its_own_application_has_every_operation(live: Path) -> None:
    found = maintenance_of(live, open_design(live))
    assert set(found) == {SWITCHOVER, RELEASE, BAD_RELEASE, APPLY}


@pytest.mark.slow
def test_a_release_of_a_drill_is_the_live_version_with_a_note_and_never_pinned(live: Path, cluster: Cluster) -> None:
    releases, before = Releases.beside(live), open_design(live).digest
    pinned = releases.history("app")
    (live.parent / "examples/shop/shop/unfinished.py").write_text("1 / 0")
    operation = maintenance_of(live, open_design(live))[RELEASE]
    asyncio.run(cast("Any", operation.perform(print)))
    assert cluster.applied == [("release", own_files() | {MARKER_FILE})]
    assert cluster.in_force != before
    assert operation.undo
    asyncio.run(cast("Any", operation.undo()))
    assert cluster.applied[1:] == [("apply", own_files())]
    assert cluster.in_force == before
    assert releases.history("app") == pinned
    assert [path.name for path in (releases.folder / "releases").iterdir()] == [f"{pinned[0]}.tar.gz"]


@pytest.mark.slow
def test_a_bad_release_is_refused_and_the_one_before_comes_back(live: Path, cluster: Cluster) -> None:
    before = cluster.in_force
    words = asyncio.run(cast("Any", maintenance_of(live, open_design(live))[BAD_RELEASE].perform(print)))
    assert "refused (app@a is not healthy)" in words
    assert cluster.applied == [("release", frozenset({MARKER_FILE})), ("rollback", own_files())]
    assert cluster.in_force == before


@pytest.mark.slow
def test_a_bad_release_that_nobody_notices_is_a_failure(live: Path, cluster: Cluster) -> None:
    cluster.sees_sickness = False
    with pytest.raises(RunError, match="its health check proves nothing"):
        asyncio.run(cast("Any", maintenance_of(live, open_design(live))[BAD_RELEASE].perform(print)))


@pytest.mark.slow
def test_no_operation_begins_while_other_changes_wait(live: Path, cluster: Cluster) -> None:
    cluster.in_force = "something else"
    for name in (RELEASE, BAD_RELEASE, APPLY):
        with pytest.raises(RunError, match="other changes to make first"):
            asyncio.run(cast("Any", maintenance_of(live, open_design(live))[name].perform(print)))
    assert cluster.applied == []


def run_of(do: Callable[[ChangeCallback], Any], undo: Callable[[], Any], changes: list[str]) -> MaintenanceRun:
    return MaintenanceRun(RELEASE, Maintenance(do, undo), lambda: changes.append("x"))


def test_it_is_undone_once_whatever_became_of_it() -> None:
    undone: list[str] = []

    async def fail(_under_way: ChangeCallback) -> None:
        raise RunError("no answer")

    async def undo() -> None:
        undone.append("x")

    async def drill() -> MaintenanceRun:
        run = run_of(fail, undo, [])
        await run.undo(1.0)
        assert undone == [], "what has not begun is not undone"
        run = run_of(fail, undo, [])
        await run.start()
        await run.undo(1.0)
        await run.undo(1.0)
        return run

    run = asyncio.run(drill())
    assert run.result == MaintenanceResult(
        "the release failed after 0.0 s: no answer", has_failed=True, has_begun=False
    )
    assert run.under_way.is_set(), "the fault must not wait for it for ever"
    assert undone == ["x"]


def test_a_fault_waits_until_it_changes_something() -> None:
    changes: list[str] = []

    async def release(under_way: ChangeCallback) -> str:
        await asyncio.sleep(0.05)
        under_way()
        under_way()
        return "done"

    async def drill() -> tuple[bool, MaintenanceResult]:
        run = run_of(release, lambda: asyncio.sleep(0), changes)
        doing = run.start()
        await asyncio.sleep(0.01)
        early = run.under_way.is_set()
        await run.under_way.wait()
        await doing
        return early, run.result

    early, result = asyncio.run(drill())
    assert not early
    assert result.has_begun
    assert result.text.endswith("s: done")
    assert changes == ["x"], "told once"


def test_one_that_was_cut_off_ends_before_it_is_undone_and_what_is_left_is_told() -> None:
    order: list[str] = []

    async def hold(_under_way: ChangeCallback) -> None:
        try:
            await asyncio.sleep(60)
        finally:
            await asyncio.sleep(0.05)
            order.append("locks given back")

    async def undo() -> None:
        order.append("undone")
        raise RunError("b does not answer")

    async def drill() -> MaintenanceRun:
        run = run_of(hold, undo, [])
        doing = run.start()
        await asyncio.sleep(0.01)
        doing.cancel()
        await run.undo(1.0)
        return run

    run = asyncio.run(drill())
    assert order == ["locks given back", "undone"]
    assert run.result.undo_error == "the release could not be undone: b does not answer"
