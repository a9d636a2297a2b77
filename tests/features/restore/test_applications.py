"""How a restore stops and starts applications."""

import asyncio

import pytest

from holdfast.core.contract.probes import Output
from holdfast.core.errors import RunError
from holdfast.core.fleet import Fleet
from holdfast.features.restore.applications import start_units, stop_units
from tests.support.cluster_files import build_design, cluster_file

DESIGN = build_design(cluster_file("app: {source: ., command: serve}, database: {}, backup: {}"))


class Host:
    """A server that lacks one unit."""

    def __init__(self, missing_unit: str) -> None:
        self.missing_unit = missing_unit

    async def run(self, argv: tuple[str, ...], **_: float) -> Output:
        return Output(5, stderr="not loaded") if self.missing_unit in argv else Output(0)


@pytest.mark.parametrize("act", [stop_units, start_units])
def test_a_server_that_awaits_its_update_may_lack_a_timer_but_no_service(act) -> None:
    def run_without(unit: str) -> None:
        asyncio.run(act(DESIGN, Fleet({host.name: Host(unit) for host in DESIGN.spec.hosts}, {}), ("app",)))

    run_without("app-stray-data.timer")
    with pytest.raises(RunError, match="not loaded"):
        run_without("app.service")
