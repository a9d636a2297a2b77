"""Where loads go in: read from a design, and reached again after a connection was lost."""

import asyncio
from pathlib import Path

import pytest

from holdfast.config.load import load
from holdfast.core.contract.probes import Output
from holdfast.core.design.design import Design, make_design
from holdfast.ssh.connection import Wire, WireError
from holdfast.testing.drills.clients.endpoints import MemberEndpoint, cache_endpoints, sql_endpoints
from holdfast.testing.drills.clients.loads import Loads
from holdfast.testing.drills.connections import HostConnections
from tests.support.cluster_files import example_design
from tests.support.fake_wire import FakeWire


@pytest.fixture(scope="module")
def design() -> Design:
    return example_design()


def test_the_routes_and_the_members_come_from_the_design(design: Design) -> None:
    found = sql_endpoints(design)
    assert found is not None
    assert found.client_hosts == ("a", "b", "c")
    assert (found.port, found.replica_port) == (5000, 5001)
    assert found.servers[0] == MemberEndpoint("postgres@a", "a", "10.77.0.11", 5432)
    assert (found.database, found.user, found.secret_name) == ("app", "app", "database/app")
    assert found.host_name("10.77.0.12") == "b"
    cache = cache_endpoints(design)
    assert cache is not None
    assert (cache.client_hosts, cache.port, cache.user, cache.secret_name) == (
        ("a", "b", "c"),
        5002,
        "app",
        "cache/app",
    )


def test_a_layer_that_is_not_there_has_no_load(tmp_path: Path) -> None:
    text = """
name: plain
hosts:
  a: {address: 10.9.0.11, zone: r1}
  b: {address: 10.9.0.12, zone: r2}
  c: {address: 10.9.0.13, zone: r3}
layers:
  edge: {hosts: [a, b, c], vip: 10.9.0.100}
  app: {hosts: [a, b, c], command: python3 -m http.server, package: python3}
"""
    file = tmp_path / "cluster.yaml"
    file.write_text(text)
    plain = make_design(load(file))
    assert sql_endpoints(plain) is None
    assert cache_endpoints(plain) is None
    loads = Loads(plain, {}, no_wire, (), Path("ca.crt"), "run-1")
    assert loads.active_loads == ()


def test_a_run_is_named_by_what_fits_into_keys(design: Design) -> None:
    with pytest.raises(ValueError, match="is not a valid run name"):
        Loads(design, {}, no_wire, (), Path("ca.crt"), "my run")


def test_passwords_are_not_in_what_is_printed(design: Design) -> None:
    secrets = {"database/app": "hush-sql", "cache/app": "hush-cache"}
    loads = Loads(design, secrets, no_wire, (), Path("ca.crt"), "run-1")
    assert loads.ledger is not None
    assert loads.cache is not None
    assert "hush" not in f"{loads.ledger._connector!r} {loads.cache._connector!r}"


async def no_wire(host: str) -> Wire:
    raise WireError(f"{host}: no answer")


class Machine:
    """A host that counts how often it was connected to; it can die and come back."""

    def __init__(self) -> None:
        self.wires: list[FakeWire] = []
        self.dead = False

    async def connect(self, host: str) -> Wire:
        await asyncio.sleep(0.01)
        if self.dead:
            raise WireError(f"{host}: no answer")
        wire = FakeWire(host, lambda _argv, _stdin: Output(0))
        wire.ports = {5000: 40000 + len(self.wires)}
        self.wires.append(wire)
        return wire


def test_many_clients_share_one_connection() -> None:
    async def play() -> tuple[list[int], int]:
        machine = Machine()
        connections = HostConnections(machine.connect)
        ports = await asyncio.gather(*(connections.forward_port("a", 5000) for _ in range(20)))
        await connections.close()
        return ports, len(machine.wires)

    assert asyncio.run(play()) == ([40000] * 20, 1)


def test_a_lost_connection_is_made_anew_and_a_dead_host_is_tried_again() -> None:
    async def play() -> list[object]:
        machine = Machine()
        connections = HostConnections(machine.connect)
        seen: list[object] = [await connections.forward_port("a", 5000)]
        machine.wires[0].down = machine.dead = True
        with pytest.raises(WireError):
            await connections.forward_port("a", 5000)
        with pytest.raises(WireError):
            await connections.forward_port("a", 5000)
        machine.dead = False
        seen += await asyncio.gather(connections.forward_port("a", 5000), connections.forward_port("a", 5000))
        seen.append(len(machine.wires))
        await connections.close()
        return seen

    assert asyncio.run(play()) == [40000, 40001, 40001, 2]


def test_one_who_gives_up_does_not_take_the_way_from_the_others() -> None:
    async def play() -> int:
        machine = Machine()
        connections = HostConnections(machine.connect)
        impatient = asyncio.create_task(connections.forward_port("a", 5000))
        patient = asyncio.create_task(connections.forward_port("a", 5000))
        await asyncio.sleep(0)
        impatient.cancel()
        return await patient

    assert asyncio.run(play()) == 40000
