"""Small specs and engine scripts for the tests of the database's engines."""

import importlib.util
from collections.abc import Iterable, Mapping
from dataclasses import fields
from ipaddress import IPv4Network
from types import MappingProxyType
from typing import Any

from holdfast import catalog
from holdfast.common.finding import Finding
from holdfast.config.options.promises import Durability, Promises
from holdfast.config.options.ssh import Ssh
from holdfast.config.spec import Host, Layer, Options, Problem, Spec
from holdfast.core.contract.component import Component, Instance
from holdfast.core.contract.hooks.guarantees import Guarantees
from holdfast.core.contract.probes import Reading, State
from holdfast.core.design import bind
from holdfast.core.registry import registry
from holdfast.engines.database.postgres.service.dcs import Dcs
from holdfast.engines.database.postgres.service.facts import MemberFacts
from holdfast.engines.database.postgres.spec import PostgresOptions
from holdfast.host.dcs import DcsError
from tests.support.cluster_files import build_spec

# Every engine that can serve a database, the default first. A new one meets the whole suite of promises by this.
ENGINES = tuple(
    each.name for each in sorted(registry().values(), key=lambda each: not each.default) if each.kind == "database"
)


def parsed(engine: str, hosts: str = "abc", more: str = "", layers: str = "") -> Spec:
    """A file with a database on all hosts; ``more``: further keys, ``layers``: further layers. Raises SpecError."""
    named = ", ".join(f"{name}: 10.0.0.{number}" for number, name in enumerate(hosts, 11))
    text = f"name: shop\nhosts: {{{named}}}\nlayers: {{database: {{engine: {engine}}}, {layers}}}\n{more}"
    return build_spec(text)


def guarantees_of(engine: str) -> Guarantees:
    """Those on three hosts, with the default options."""
    given, guarantees = parsed(engine), registry()[engine].rules.guarantees
    assert guarantees, f"{engine} does not say what it guarantees"
    return guarantees(given, given.layers["database"])


def spec(
    zones: Mapping[str, str],
    database: str = "",
    dcs: str | None = None,
    app: str = "",
    durability: Durability = Durability.AVAILABILITY,
    rto_s: float = 30.0,
    **options: Any,
) -> Spec:
    hosts = tuple(Host(name, f"10.0.0.{number}", zone) for number, (name, zone) in enumerate(zones.items(), 11))
    layers = {}
    if database:
        layers["database"] = Layer("database", "database", "postgres", tuple(database), PostgresOptions(**options))
    if dcs is not None:
        layers["dcs"] = Layer("dcs", "dcs", "etcd", tuple(dcs), Options())
    if app:
        layers["app"] = Layer("app", "app", "app", tuple(app), Options())
    promises = Promises(rto_s, 0.0, durability)
    network = IPv4Network("10.0.0.0/24")
    return Spec("shop", network, hosts, MappingProxyType(layers), promises, Ssh("root", 22, ""))


def uses(component: Component, given: Spec) -> tuple[Instance, ...]:
    """The component as the core uses it: not at all, or once for each layer that it serves."""
    return tuple(bind.place_components(given, {component.name: component}).values())


def placed(component: Component, given: Spec) -> tuple[str, ...]:
    return tuple(host for each in uses(component, given) for host in each.hosts)


def refused(component: Component, given: Spec) -> tuple[Problem, ...]:
    return tuple(fault for each in uses(component, given) for fault in component.rules.check(given, each.layer))


def weaknesses_of(component: Component, given: Spec) -> tuple[Finding, ...]:
    return tuple(
        finding for each in uses(component, given) for finding in component.rules.weaknesses(given, each.layer)
    )


def apart(names: str) -> dict[str, str]:
    return {name: f"zone-{name}" for name in names}


def script(component: str, name: str) -> dict[str, Any]:
    """The names of a program for servers, loaded anew: a test may put others in their place."""
    spec = importlib.util.find_spec(f"{catalog.COMPONENTS[component]}.service.{name}")
    assert spec
    assert spec.loader
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    return vars(module)


def facts(**known: Any) -> MemberFacts:
    """What the database's programs know of their member; a test gives what it needs."""
    nothing = {field.name: "/nonexistent" for field in fields(MemberFacts)}
    return MemberFacts(**{**nothing, **known})


class Keys(Dcs):
    """The database's keys in the dcs, in a dictionary; None: no member answers."""

    def __init__(self, keys: dict[str, str] | None) -> None:
        self.keys = keys

    def all(self) -> dict[str, str]:
        if self.keys is None:
            raise DcsError("the dcs does not answer")
        return self.keys

    def leader(self) -> str:
        return self.all().get("leader", "")

    def read_keys(self, *names: str) -> dict[str, str]:
        return {name: text for name, text in self.all().items() if name in names}

    def change(self, put: Mapping[str, str], delete: Iterable[str] = ()) -> None:
        self.keys = {name: text for name, text in self.all().items() if name not in delete} | dict(put)

    def swap(self, name: str, old_value: str, new_value: str) -> bool:
        if same := self.all().get(name, "") == old_value:
            self.change({name: new_value})
        return same


def reading(role: str, **facts: str) -> Reading:
    return Reading(State.OK, role, facts=facts)
