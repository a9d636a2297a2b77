"""What is done once for all members of a component: by one of them, before any of them changes."""

import asyncio
from collections.abc import Callable
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path
from unittest.mock import AsyncMock

import pytest

from holdfast.core.contract.component import Releases
from holdfast.core.contract.context import Context
from holdfast.core.contract.hooks.restore import PreparedReleasesQuery
from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import File, Once, Part
from holdfast.core.design.design import Design, make_design
from holdfast.core.errors import RunError
from holdfast.core.fleet import Fleet
from holdfast.core.operation import Operation
from holdfast.features.restore.releases import MatchRelease
from holdfast.ssh.connection import WireError
from tests.support.fake_cluster import Lab
from tests.support.toy_engines import TOYS, spec


def migrating(lab: Lab, release: str, reads: tuple[str, ...] = ()) -> None:
    """Have the store's members share a migration for each release."""

    def build(context: Context) -> tuple[Part, ...]:
        once = Once(
            release, ("migrate", release), unless=("known", release), mark=("mark", release), required_files=reads
        )
        return (*TOYS["store"].build(context), once, File(f"/etc/{release}", "what it needs"))

    lab.toys = TOYS | {"store": replace(TOYS["store"], build=build)}
    for machine in lab.machines.values():
        machine.brings[f"migrate {release}"] = {f"once:{release}"}


def done(lab: Lab) -> list[str]:
    """What the machines have done of it, by host."""
    every = ((host, key) for host, machine in lab.machines.items() for key in machine.done)
    return [f"{host} {key}" for host, key in every if key.startswith(("migrate", "mark"))]


@pytest.fixture
def lab(tmp_path: Path) -> Lab:
    made = Lab(tmp_path)
    made.roles(a="replica", b="replica", c="replica")
    migrating(made, "first")
    return made


def test_only_the_first_member_does_it_and_the_others_follow(lab: Lab) -> None:
    lab.apply()
    assert done(lab) == ["a migrate first", "b mark", "c mark"]
    assert lab.plan().is_empty
    # A running cluster is changed one by one, and the first of them does it.
    migrating(lab, "second")
    for machine in lab.machines.values():
        machine.done.clear()
    lab.apply(spec(size=11))
    assert done(lab) == ["a migrate second", "b mark", "c mark"]


def test_whoever_does_it_stays_in_use_and_has_what_it_needs(lab: Lab) -> None:
    lab.apply()
    migrating(lab, "second")
    for machine in lab.machines.values():
        machine.done.clear()
    lab.apply(spec(size=11))
    a = lab.machines["a"].done
    assert a[:2] == ["file:/etc/second", "migrate second"]
    assert a.index("migrate second") < min(a.index(each) for each in a if "drain" in each)


def test_a_file_of_a_unit_comes_first_if_it_is_read_and_the_restart_later(lab: Lab) -> None:
    lab.apply()
    parts, a = make_design(spec(), TOYS).parts[Member("store", "a")], lab.machines["a"]
    path = next(each.path for each in parts if isinstance(each, File) and each.unit)
    migrating(lab, "second", (path,))
    a.done.clear()
    a.owes_after[f"file:{path}"] = "store.service"
    lab.apply(spec(size=11))
    assert a.done.index(f"file:{path}") < a.done.index("migrate second") < a.done.index("unit:store.service")


def test_nobody_changes_when_it_fails(lab: Lab) -> None:
    a = lab.machines["a"]
    a.task_ends = {"exit_code": 1, "last_lines": [], "summary": "exit code 1: no such column"}
    with pytest.raises(RunError, match="no such column"):
        lab.apply()
    assert not any("file:/etc/store.conf" in machine.done for machine in lab.machines.values())
    # Whoever comes later finds what is left.
    a.task_ends = {"exit_code": 0, "last_lines": [], "summary": ""}
    a.done.clear()
    lab.apply()
    assert done(lab) == ["a migrate first", "b mark", "c mark"]


def test_it_goes_on_without_its_operator_and_the_same_command_follows_it(lab: Lab) -> None:
    lab.machines["a"].loses_operator = True
    with pytest.raises(WireError, match="still running on"):
        lab.apply()
    plan = lab.plan()
    # It ends well between the plan and the change: what was planned still holds.
    lab.machines["a"].loses_operator = False
    lab.apply(plan=plan)
    assert done(lab) == ["a migrate first", "b mark", "c mark"]


# After data went back in time


def fitted(lab: Lab, known: tuple[str, ...], back_to: Callable[[str], Design | None], expected: str = "") -> None:
    """Have the store fit its data, which know some releases, the newest last."""
    at = {release: datetime(2026, 12, number, tzinfo=UTC) for number, release in enumerate(known, 1)}
    ask = PreparedReleasesQuery("store", ("list",), lambda _: at, ("mark",))
    lab.toys = lab.toys | {"store": replace(lab.toys["store"], releases=Releases(prepared_query=lambda _: ask))}
    step = MatchRelease("store", "second", back_to, "the store fits its data", expected)
    asyncio.run(lab.cluster().carry_out(Operation("restore", (step,))))


@pytest.mark.slow
def test_data_that_went_back_are_prepared_again_or_the_release_that_fits_returns(lab: Lab) -> None:
    migrating(lab, "second")
    lab.apply()
    for machine in lab.machines.values():
        machine.done.clear()
        # What the data know is gone with them.
        machine.others.discard("once:second")
    fitted(lab, ("first", "second"), lambda _: None)
    assert done(lab) == []
    former = make_design(spec(size=9), TOYS)
    fitted(lab, ("old", "first"), lambda release: former if release == "first" else None)
    assert done(lab) == []
    assert {machine.files["/etc/store.conf"].splitlines()[1] for machine in lab.machines.values()} == {"size = 9"}
    fitted(lab, ("first",), lambda _: None)
    assert done(lab) == ["a migrate second", "b mark", "c mark"]
    assert lab.plan().is_empty


@pytest.mark.slow
def test_data_from_before_the_record_of_releases_are_not_migrated_twice(lab, monkeypatch):
    migrating(lab, "second")
    lab.apply()
    for machine in lab.machines.values():
        machine.done.clear()
        machine.others.discard("once:second")
    monkeypatch.setattr(Fleet, "run", run := AsyncMock())
    fitted(lab, (), lambda _: None, expected="second")
    assert ("mark", "second") in [call.args[1] for call in run.call_args_list]
    assert done(lab) == []
