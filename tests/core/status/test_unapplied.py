"""A cluster that awaits an apply is judged by the members that are installed."""

import asyncio
from dataclasses import replace
from pathlib import Path

import pytest
from rich.console import Console

from holdfast.core.contract.context import Declaration
from holdfast.core.contract.parts import File, Unit
from holdfast.core.contract.probes import Probe, command
from holdfast.core.status.output import StatusView
from holdfast.core.status.status import Status
from tests.support.fake_cluster import Lab
from tests.support.fake_machine import Machine
from tests.support.toy_engines import STORE, TOYS, read_store, spec

REFUSED = {"exit_code": 1, "stdout": "", "stderr": "connection refused"}
# A vital component that a new version of Holdfast puts beside each database.
PROXY = replace(
    STORE,
    name="proxy",
    kind="",
    beside_kind="database",
    place=lambda _spec, layer: layer.hosts,
    declare=lambda *_: Declaration(),
    build=lambda _context: (File("/etc/proxy.conf", ""), Unit("proxy.service")),
    probes=lambda _context: (Probe("role", command("role"), read_store),),
)


@pytest.fixture
def lab(tmp_path: Path) -> Lab:
    made = Lab(tmp_path)
    made.apply()
    made.toys = TOYS | {"proxy": PROXY}
    return made


def status_without(lab: Lab, component: str, hosts: str = "abc", size: int = 10) -> Status:
    for host in hosts:
        lab.machines[host].probes[f"{component}@{host}/role"] = REFUSED
    return asyncio.run(lab.cluster(spec(size, tuple(lab.machines))).status())


def test_members_that_were_never_installed_are_named_and_do_not_count(lab: Lab) -> None:
    status, console = status_without(lab, "proxy"), Console(width=120, record=True)
    console.print(StatusView(status))
    text = console.export_text()
    assert (status.health, "problem" in text) == ("healthy", False)
    assert "not applied yet: proxy@a, proxy@b, proxy@c" in text
    assert "holdfast apply" in text
    assert status_without(lab, "store").health == "down"


def test_installed_members_count_although_the_file_has_changed(lab: Lab) -> None:
    lab.apply()
    assert status_without(lab, "proxy", size=20).health == "down"


def test_a_silent_host_does_not_make_a_new_component_down(lab: Lab) -> None:
    lab.down.add("c")
    assert status_without(lab, "proxy").health == "unknown"


def test_a_new_host_does_not_count_but_an_emptied_one_does(lab: Lab) -> None:
    lab.toys = TOYS
    lab.machines["d"] = Machine("d")
    assert status_without(lab, "store", "d").health == "healthy"
    lab.machines["c"] = Machine("c")
    assert status_without(lab, "store", "c").health == "degraded"


def test_a_cluster_that_was_never_applied_is_down(tmp_path: Path) -> None:
    assert status_without(Lab(tmp_path), "store").health == "down"


def test_a_dead_member_does_not_hide_behind_its_new_host(lab: Lab) -> None:
    lab.toys = TOYS
    assert asyncio.run(lab.cluster(spec(edge=("b",))).status()).health == "unknown"


def test_a_dead_member_does_not_hide_behind_its_new_name(lab: Lab) -> None:
    lab.apply()
    lab.toys = TOYS | {"relay": replace(PROXY, name="relay", build=lambda _context: (Unit("relay.service"),))}
    assert status_without(lab, "relay").health == "unknown"
