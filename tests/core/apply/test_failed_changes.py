"""What an apply says, and leaves behind, when a host cannot make a change."""

import asyncio
from pathlib import Path

import pytest

from holdfast.core.apply import gate
from holdfast.core.context import RunContext
from holdfast.core.contract.hooks.logs import LogLine, LogQuery
from holdfast.core.contract.member import Member
from holdfast.core.contract.probes import Output
from holdfast.core.design.design import make_design
from holdfast.core.errors import GateError, RunError
from holdfast.core.fleet import Fleet
from holdfast.core.status.journals import EPOCH
from holdfast.ssh.connection import Wire
from tests.support.fake_cluster import Lab
from tests.support.fake_wire import FakeWire
from tests.support.toy_engines import TOYS, spec


@pytest.mark.slow
@pytest.mark.parametrize(
    ("key", "exit_code", "drains"),
    [
        ("file:/etc/store.conf", 0, ["drain b", "undrain b"]),
        ("unit:store.service", 0, ["drain b", "undrain b"]),
        ("unit:store.service", 1, ["drain b"]),
    ],
)
def test_a_member_whose_change_fails_is_undrained_if_it_is_healthy(
    tmp_path: Path, key: str, exit_code: int, drains: list[str]
) -> None:
    lab = Lab(tmp_path)
    lab.roles(a="leader", b="replica", c="replica")
    lab.apply()
    lab.machines["b"].fails_at = key
    probes = {"store@b/role": {"exit_code": exit_code, "stdout": "replica", "stderr": ""}}
    lab.machines["b"].probes_after["file:/etc/store.conf"] = probes
    with pytest.raises(RunError, match="cannot be done"):
        lab.apply(spec(size=11))
    assert [text for text in lab.machines["a"].done if "drain" in text] == drains


def test_a_failed_start_shows_the_error_above_its_trace(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def journal(host: str, _wire: Wire, query: LogQuery, _timeout_s: float) -> tuple[LogLine, ...]:
        texts = ("KeyError: no secret", *(f"\tfrom error.rb:{number}" for number in range(20)))
        return tuple(LogLine(EPOCH, host, query.units[0], 6, text) for text in texts)

    lab = Lab(tmp_path)
    events = [{"event": "unit", "unit": "store.service", "action": "start"}, {"event": "failed", "reason": "exit 1"}]
    monkeypatch.setattr(lab.machines["b"], "_act", lambda _request: events)
    monkeypatch.setattr(gate, "search_journal", journal)
    with pytest.raises(RunError, match=r"b: exit 1\nlast error of store\.service: KeyError: no secret"):
        lab.apply()


def test_a_gate_does_not_wait_on_a_connection_that_is_lost() -> None:
    wire = FakeWire("a", lambda *_: Output(0))
    wire.down = True
    ctx = RunContext(make_design(spec(), TOYS), Fleet({"a": wire}, {}), {}, "", Path, print, 2.0)
    with pytest.raises(GateError, match="lost the connection to a"):
        asyncio.run(gate.wait_for(ctx, [Member("store", "a")]))
