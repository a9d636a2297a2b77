"""What every failure costs, foreseen and seen: `holdfast check --failures` follows the rules of the engines."""

import json
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from holdfast.config.load import load
from holdfast.core.contract.parts import Unit
from holdfast.core.design.design import Design, make_design
from holdfast.features.check.failures import Cost, Failure, cost_of, double_failures, single_failures
from tests.support.lab.cluster import LabCluster
from tests.support.lab.measurements import Measured
from tests.support.project import ROOT

pytestmark = [pytest.mark.lab, pytest.mark.long]

# A checkout is tried for 8 s.
TIMEOUT_S = 12
SETTLED_S = 6.0
ORDER = json.dumps({"items": [{"product_id": 1, "quantity": 1}], "customer": "Ann"})
DESIGN = make_design(load(ROOT / "cluster.yaml"))
# Two hosts at once, and one host with an engine on all others; hosts cost the same, so one stands for all there.
DOUBLES = [each for each in double_failures(DESIGN) if len(each.hosts) == 2 or "a" in each.hosts]
FAILURES = [*single_failures(DESIGN), *DOUBLES]


@contextmanager
def broken(cluster: LabCluster, failure: Failure) -> Iterator[None]:
    """Have something fail while the block runs: hosts lose their power, engines are stopped on all others."""
    design, left = cluster.design, [host for host in cluster.hosts if host not in failure.hosts]
    units = [part.name for name in failure.components for part in parts(design, name)]
    for host in left if units else ():
        # Not one after the other in an orderly way: the last of a quorum would wait for the others.
        cluster.inside(host, "systemctl", "stop", "--no-block", *units)
        cluster.inside(host, "systemctl", "kill", "--signal=KILL", *units, check=False)
    if failure.hosts:
        cluster.power("off", *failure.hosts)
    try:
        yield
    finally:
        if failure.hosts:
            cluster.power("on", *failure.hosts)
        for host in left if units else ():
            cluster.inside(host, "systemctl", "start", "--no-block", *units)


def parts(design: Design, component: str) -> list[Unit]:
    """The services of a component, as they are on its first host."""
    return [part for part in design.parts[design.members_of(component)[0]] if isinstance(part, Unit) and part.running]


def weaknesses_of(design: Design, cost: Cost) -> tuple[bool, bool]:
    """Whether pages and orders are served in the end."""
    away = {name for name, outage in cost.outages.items() if outage.lasts_until_repair}
    door = {design.member_name_for(kind) for kind in ("edge", "app")} | {"keepalived", "haproxy", "tlsproxy"}
    pages = away.isdisjoint(door)
    return pages, pages and design.member_name_for("database") not in away


def served(cluster: LabCluster, failure: Failure) -> tuple[bool, bool]:
    """Whether a visitor gets the health page of any server, and an order is taken."""
    post = ("--json", ORDER, "--header", f"Idempotency-Key: {failure.name.replace(' ', '-')}-{time.time_ns()}")
    return answers(cluster, "/healthz"), answers(cluster, "/api/orders", *post)


def answers(cluster: LabCluster, path: str, *options: str) -> bool:
    where = ("--cacert", str(cluster.authority), "--max-time", str(TIMEOUT_S), "--fail", "--silent", "--output", "-")
    argv = ("curl", *where, *options, f"https://{cluster.vip}{path}")
    return subprocess.run(argv, capture_output=True, check=False).returncode == 0


@pytest.mark.parametrize("failure", FAILURES, ids=lambda each: each.name)
def test_what_a_failure_costs_is_foreseen(cluster: LabCluster, measured: Measured, failure: Failure) -> None:
    cost = cost_of(cluster.design, failure)
    with broken(cluster, failure):
        time.sleep(
            max((each.seconds for each in cost.outages.values() if not each.lasts_until_repair), default=0)
            + SETTLED_S
        )
        seen = served(cluster, failure)
    words = " and ".join(name for name, well in zip(("pages", "orders"), seen, strict=True) if well) or "nothing"
    measured("served in the end", words)
    assert seen == weaknesses_of(cluster.design, cost)
