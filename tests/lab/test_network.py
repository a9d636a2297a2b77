"""Who reaches whom: from outside the edge and SSH, between machines the derived flows, and nothing else."""

import json
import time
from collections.abc import Iterable

import pytest

from holdfast.core import agent
from holdfast.core.service.connect import OPEN, try_connections
from holdfast.core.service.requests import CONNECT
from holdfast.features.audit import ports, tls
from tests.support.lab.cluster import LabCluster
from tests.support.lab.measurements import Measured

pytestmark = pytest.mark.lab

EDGE = {22, 80, 443}
# Whether somebody may be reached is the question, not how quickly: a service may just restart.
TIMEOUT_S = 15.0


def taken(cluster: LabCluster, source: str, targets: Iterable[ports.Target]) -> set[ports.Target]:
    """Which of these addresses and ports take a connection from a machine, or from this computer for ""."""
    if not source:
        return {target for target, how in try_connections(list(targets)).items() if how == OPEN}
    asked = agent.encode_request(CONNECT, {"targets": list(targets)}).decode()
    said = json.loads(cluster.inside(source, *agent.ARGV, stdin=asked, timeout_s=300).splitlines()[-1])
    return {(address, port) for address, port, how in said["answer"]["outcomes"] if how == OPEN}


def test_nothing_is_open_that_the_design_does_not_need(cluster: LabCluster, measured: Measured) -> None:
    """Tried from outside and between machines; and nothing listens that only the firewall hides."""
    assert {port for _, port in ports.expected_targets(cluster.design, "")} == EDGE
    found = cluster.data("check", "security", "--lists", str(cluster.folder), expect=None)
    looked_at = next(each["looked_at"] for each in found["checks"] if each["name"] == ports.CHECK_NAME)
    strange = [each for each in found["findings"] if each["check"] == ports.CHECK_NAME]
    measured("unexpected ports", f"{len(strange)} ({looked_at})")
    assert strange == []
    assert [each for each in found["unknown"] if each["check"] in ("servers", ports.CHECK_NAME, tls.CHECK_NAME)] == []


def test_every_derived_flow_connects(cluster: LabCluster) -> None:
    transient = {
        (cluster.design.spec.host(each.target).address, each.port) for each in cluster.design.flows if each.transient
    }
    for source in ("", *cluster.hosts):
        missing, until = ports.expected_targets(cluster.design, source) - transient, time.monotonic() + TIMEOUT_S
        while missing and time.monotonic() < until:
            missing -= taken(cluster, source, missing)
        assert missing == set(), f"from {source or 'outside'}"
