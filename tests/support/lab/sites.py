"""Switching between two sites, and checking what the switch lost."""

import re
import time
from datetime import UTC, datetime

from holdfast.testing.drills.history import RequestKind, requests_of_kind
from tests.support.lab.cluster import LabCluster
from tests.support.lab.customers import Customers
from tests.support.lab.measurements import Measured

APPLY_S, FOLLOWS_S = 900.0, 240.0


def hosts_at(cluster: LabCluster, site: str) -> list[str]:
    return [host.name for host in cluster.design.spec.at(site).hosts]


def switch(cluster: LabCluster, *words: str) -> str:
    done = cluster.holdfast("site", "switch", *words, "-y")
    return " ".join((done.stdout + done.stderr).split())


def follow_and_take_over(cluster: LabCluster, measured: Measured) -> None:
    """North, which was lost, follows by itself, and can be put in charge again."""
    measured("site lost: from its return until it follows (s)", cluster.ready(FOLLOWS_S))
    cluster.holdfast("plan", "--exit-code")
    switch(cluster, "north")
    cluster.ready(FOLLOWS_S)


def assert_loss_as_announced(customers: Customers, said: str, begun: float, measured: Measured) -> float:
    """Only orders after the moment that a switch named are lost. Return the time until the first new order (s)."""
    made = [each for each in requests_of_kind(customers.history, RequestKind.WRITE) if each.ok]
    back_s = min(each.ended_s for each in made if each.ended_s > begun + 1) - begun
    lost = [each.ended_s for each in made if (each.key, each.order) not in customers.orders]
    announced = datetime.fromisoformat(re.findall(r"up to (\S+ \S+) UTC", said)[0]).replace(tzinfo=UTC)
    complete_s = announced.timestamp() - time.time() + time.monotonic()
    measured("site lost: from the command to the first order (s)", back_s)
    measured("site lost: acknowledged orders lost", len(lost))
    assert all(complete_s < each < complete_s + 1 for each in lost)
    return back_s
