"""What a restore does to the caches of its applications, and in which order."""

import asyncio
import re
from dataclasses import replace
from types import SimpleNamespace
from typing import Any

import pytest

from holdfast.core.contract.hooks.restore import RecoveryTarget
from holdfast.core.contract.probes import Output
from holdfast.core.errors import RunError
from holdfast.core.fleet import Fleet
from holdfast.core.operation import Action
from holdfast.engines.cache.valkey.names import TOOL
from holdfast.features.restore import caches
from holdfast.features.restore.applications import find_applications
from tests.support.cluster_files import build_design, cluster_file

DESIGN = build_design(
    cluster_file("app: {source: ., command: serve}, database: {}, cache: {eviction: noeviction}, backup: {}")
)
TARGET = RecoveryTarget(None, "", None, "", ("latest",), restore_id="second")


class Host:
    """Records the commands of the cache in ``calls``. Host b has every copy but that of `TARGET`."""

    def __init__(self, name: str, calls: list[str], failing_verb: str) -> None:
        self.name, self.calls, self.failing_verb = name, calls, failing_verb

    async def run(self, argv: tuple[str, ...], **_: float) -> Output:
        if argv[0] != TOOL:
            return Output(0)
        words = argv[3:] or argv[1:2]
        if words[0] == "has":
            return Output(0, "yes" if self.name == "b" and words[1] != "postgres-second" else "no")
        self.calls.append(" ".join((f"{self.name}:", *words)))
        return Output(int(words[0] == self.failing_verb), stderr="no room")


def carry_out(target: RecoveryTarget, calls: list[str], failing_verb: str = "") -> None:
    fleet = Fleet({host.name: Host(host.name, calls, failing_verb) for host in DESIGN.spec.hosts}, {})
    ctx: Any = SimpleNamespace(design=DESIGN, fleet=fleet, reachable_members=DESIGN.members_of, report=print)
    database: Any = SimpleNamespace(only_prepares=False)
    *steps, _start = find_applications(DESIGN, "postgres").surround((), target, (database,), True)
    for step in steps:
        if isinstance(step, Action):
            asyncio.run(step.carry_out(ctx))
        else:
            calls.append("database")


def test_an_undo_keeps_what_it_removes_and_loads_what_the_last_restore_kept() -> None:
    calls: list[str] = []
    carry_out(replace(TARGET, undone_id="first"), calls)
    saving = ["a: save postgres-second", "database", "a: seal postgres-second"]
    assert calls == [*saving, "a: flush", "b: load postgres-first"]


def test_a_restore_without_an_undo_says_how_to_get_the_keys_back(capsys: pytest.CaptureFixture[str]) -> None:
    carry_out(TARGET, [])
    assert "host exec" not in capsys.readouterr().out
    carry_out(replace(TARGET, restore_id=""), [])
    assert re.search(rf"holdfast host exec b -- {TOOL} kept \S+ load postgres-part-\d+\n", capsys.readouterr().out)


@pytest.mark.parametrize(("failing_verb", "omitted"), [("save", "database"), ("seal", "a: flush")])
def test_nothing_is_removed_without_a_copy(monkeypatch: pytest.MonkeyPatch, failing_verb: str, omitted: str) -> None:
    monkeypatch.setattr(caches, "TIMEOUT_S", 0.0)
    calls: list[str] = []
    with pytest.raises(RunError, match=r"no room\nrepair valkey"):
        carry_out(TARGET, calls, failing_verb)
    assert omitted not in calls
