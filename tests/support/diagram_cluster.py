"""A cluster of toy components with a floating address, as the console's tests show it."""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from ipaddress import IPv4Network

from holdfast.config.options.promises import Durability, Promises
from holdfast.config.options.ssh import Ssh
from holdfast.config.spec import EdgeOptions, Host, Layer, Spec
from holdfast.core.contract.component import Component, Leading
from holdfast.core.contract.context import Declaration, Need, Offer, Peer
from holdfast.core.contract.kinds import Terms
from holdfast.core.contract.member import Member
from holdfast.core.contract.probes import Reading, State
from holdfast.core.design.design import Design, make_design
from holdfast.core.status.status import Status, derive_status


class Entry(Terms):
    kind = "entry"


class Web(Terms):
    kind = "http"


class Sql(Terms):
    kind = "sql"


class Lock(Terms):
    kind = "lock"


DOOR = Declaration((Offer(Entry(), 443, public=True),), (Need("http", starts_first=False),))
WEB = Declaration((Offer(Web(), 8000),), (Need("sql"), Need("lock", connects=False)))
STORE = Declaration((Offer(Sql(), 5432),), (Need("lock"),), (Peer(5432, "replication"),))
LOCK = Declaration((Offer(Lock(), 2379),), (Need("http", scope="here", starts_first=False),))


def toy(name: str, declaration: Declaration = Declaration(), kind: str = "", system: bool = False) -> Component:
    return Component(
        name=name,
        kind=kind,
        system=system,
        place=lambda spec, layer: layer.hosts if kind else tuple(host.name for host in spec.hosts),
        declare=lambda _spec, _layer, _host: declaration,
        build=lambda _context: (),
        leading=Leading(("leader",)) if name == "store" else Leading(),
    )


TOYS = {
    each.name: each
    for each in (
        toy("door", DOOR, "edge"),
        toy("floor", system=True),
        toy("lock", LOCK, "dcs"),
        toy("store", STORE, "database"),
        toy("web", WEB, "app"),
    )
}


def make(names: Sequence[str] = "abc", zones: int = 3, vip: str | None = "10.0.0.100") -> Design:
    hosts = tuple(Host(name, f"10.0.0.{11 + i}", f"rack{i % zones + 1}") for i, name in enumerate(names))
    every = tuple(host.name for host in hosts)
    layers = {
        each.kind: Layer(each.kind, each.kind, each.name, every, EdgeOptions(vip=vip))
        for each in TOYS.values()
        if each.kind
    }
    promises = Promises(30.0, 0.0, Durability.AVAILABILITY)
    return make_design(Spec("toy", IPv4Network("10.0.0.0/24"), hosts, layers, promises, Ssh("root", 22, "")), TOYS)


def well(design: Design) -> dict[Member, Reading]:
    first = design.spec.hosts[0].name
    roles = {"store": ("leader", "replica"), "door": ("holder", "standby")}
    return {
        each: Reading(State.OK, roles.get(each.component, ("", ""))[each.host != first]) for each in design.members
    }


def status_of(design: Design, ill: Mapping[Member, Reading] | None = None) -> Status:
    return replace(derive_status(design, well(design) | dict(ill or {})), digest="0123456789abcdef")


def host_down(design: Design, host: str) -> dict[Member, Reading]:
    return {each: Reading(State.DOWN, reason="host unreachable: timed out") for each in design.members_on(host)}
