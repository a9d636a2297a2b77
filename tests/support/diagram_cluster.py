"""A cluster of toy components with a floating address, as the console's tests show it."""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from ipaddress import IPv4Network

from holdfast.design.cluster_status import Status, derive_status
from holdfast.design.design import Design, make_design
from holdfast.model.component import Declaration, Need, Offer, Peer
from holdfast.model.contract import Component, Leading
from holdfast.model.member import Member
from holdfast.model.probes import Reading, State
from holdfast.model.promises import Durability, Promises
from holdfast.model.spec import EdgeOptions, Host, Layer, Spec
from holdfast.model.ssh import Ssh
from holdfast.model.terms import Terms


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
