"""Design: the whole cluster as one frozen value, named by the digest of its content."""

import json
from collections.abc import Callable, Mapping
from dataclasses import asdict, dataclass, fields, is_dataclass, replace
from enum import Enum
from functools import cached_property
from hashlib import sha256
from types import MappingProxyType
from typing import Any, TypeVar

from holdfast.components import registry
from holdfast.design import bind
from holdfast.design.egress import outgoing
from holdfast.design.general_weaknesses import general_weaknesses
from holdfast.design.layer_conflicts import unreachable_layers
from holdfast.model.backup import StateCopy
from holdfast.model.component import Binding, Context, Declaration, Flow, Neighbour
from holdfast.model.contract import Component
from holdfast.model.grouping import grouped
from holdfast.model.member import Member
from holdfast.model.parts import (
    GENERATION,
    LAB_KEY,
    OWN_NAMES,
    PICTURE,
    RUNBOOK,
    Certificate,
    File,
    KeyPair,
    Package,
    Part,
    Secret,
    Step,
    Unit,
    values_in,
)
from holdfast.model.rotation import new, old
from holdfast.model.spec import Finding, Problem, Spec
from holdfast.model.terms import Terms

T = TypeVar("T")


@dataclass(frozen=True)
class Design:
    """Members, bindings, flows, order and parts of a cluster. Asks no server anything; holds no secret.

    ``components``: what the members of a name are. They are called like their component, or like their layer when the
    file gives that a name of its own. ``registry``: all components that it could have used.
    """

    spec: Spec
    components: Mapping[str, Component]
    declarations: Mapping[Member, Declaration]
    bindings: tuple[Binding[Terms], ...]
    flows: tuple[Flow, ...]
    stages: tuple[tuple[str, ...], ...]
    contexts: Mapping[Member, Context]
    parts: Mapping[Member, tuple[Part, ...]]
    registry: Mapping[str, Component]

    @property
    def members(self) -> tuple[Member, ...]:
        """Every member, sorted."""
        return tuple(self.contexts)

    @cached_property
    def digest(self) -> str:
        """The SHA-256 of the design's JSON: the same spec gives the same digest on any machine."""
        return sha256(json.dumps(self.as_json(), sort_keys=True).encode()).hexdigest()

    @property
    def name(self) -> str:
        """The short form of the digest that reports print."""
        return self.digest[:12]

    def as_json(self) -> dict[str, Any]:
        """Return the design as plain data (what the digest is taken of)."""
        return {
            "cluster": self.spec.name,
            "hosts": [{key: each for key, each in asdict(host).items() if each} for host in self.spec.hosts],
            "promises": plain(self.spec.promises),
            "stages": [list(stage) for stage in self.stages],
            "flows": [asdict(flow) for flow in self.flows],
            "members": {member.name: [plain(part) for part in parts] for member, parts in self.parts.items()},
        }

    def at(self, site: str) -> "Design":
        """Return the part of the design that runs at one site; the same design for ""."""
        if not site:
            return self
        own = {member: context for member, context in self.contexts.items() if context.host.site == site}
        names, hosts = {member.component for member in own}, {member.host for member in own}
        stages = (tuple(name for name in stage if name in names) for stage in self.stages)
        return replace(
            self,
            spec=self.spec.at(site),
            components={name: each for name, each in self.components.items() if name in names},
            declarations={member: self.declarations[member] for member in own},
            bindings=tuple(each for each in self.bindings if each.client in own and each.server in own),
            flows=tuple(flow for flow in self.flows if flow.target in hosts),
            stages=tuple(filter(None, stages)),
            contexts=own,
            parts={member: self.parts[member] for member in own},
        )

    def on(self, host: str) -> tuple[Member, ...]:
        """Return the members of a host in the order they start."""
        order = {name: index for index, stage in enumerate(self.stages) for name in stage}
        found = (member for member in self.members if member.host == host)
        return tuple(sorted(found, key=lambda member: (order[member.component], member)))

    def of(self, component: str) -> tuple[Member, ...]:
        """Return the members of a component, sorted by host."""
        return tuple(member for member in self.members if member.component == component)

    def serving(self, layer: str) -> str:
        """Return what the members are called that serve a layer, or the first of a kind; "" when there is none."""
        found = self.spec.layers.get(layer) or next(iter(self.spec.of_kind(layer)), None)
        return bind.called(found) if found else ""

    def by_host(self, power: Callable[[Component], Callable[[Context], T | None] | None]) -> dict[str, T]:
        """Return what members make by a power that few have, by host; without those that make nothing."""
        makers = ((context, power(self.components[member.component])) for member, context in self.contexts.items())
        found = {context.host.name: make(context) for context, make in makers if make}
        return {host: made for host, made in found.items() if made is not None}

    def state_copies(self) -> tuple[StateCopy, ...]:
        """Return where the cluster's own state is kept outside of it."""
        one = {(member.component, each.host.site): each for member, each in self.contexts.items()}
        found = (self.components[name].backups.state_copies(each.spec, each.layer) for (name, _), each in one.items())
        return tuple(copy for each in found for copy in each)

    def packages(self) -> tuple[str, ...]:
        """Return the names of the Debian packages that any machine needs for the design, sorted."""
        found = (part for parts in self.parts.values() for part in parts if isinstance(part, Package))
        return tuple(sorted({each.name for each in found if not each.physical_only}))

    def commands_ahead(self) -> tuple[tuple[str, ...], ...]:
        """Return the commands of steps that need nothing but Debian's packages, each once, sorted."""
        steps = {part for parts in self.parts.values() for part in parts if isinstance(part, Step) and part.ahead}
        return tuple(sorted(step.argv for step in steps))

    def secrets(self) -> tuple[Secret, ...]:
        """Return every generated password that the design names, each once."""
        found = {part for parts in self.parts.values() for part in parts if isinstance(part, Secret)}
        return tuple(sorted(found, key=lambda part: part.name))

    def key_pairs(self) -> tuple[KeyPair, ...]:
        """Return the keys that hosts make for themselves."""
        return tuple(part for parts in self.parts.values() for part in parts if isinstance(part, KeyPair))

    def certificates(self) -> tuple[Certificate, ...]:
        """Return every certificate of the cluster's own CAs, each once."""
        found = {part for parts in self.parts.values() for part in parts if isinstance(part, Certificate)}
        return tuple(sorted(found, key=lambda part: part.name))


_JSON = {str, int, float, bool, type(None)}


def plain(thing: Any) -> Any:
    """Return a value as JSON data; a part says its kind."""
    if type(thing) in _JSON:
        # Nearly all of a design is that, and the questions below take longer.
        return thing
    if isinstance(thing, Enum):
        return thing.name.lower()
    if is_dataclass(thing) and not isinstance(thing, type):
        data = {field.name: plain(getattr(thing, field.name)) for field in fields(thing)}
        return {"kind": type(thing).__name__.lower()} | data
    if isinstance(thing, Mapping):
        return {str(key): plain(each) for key, each in sorted(thing.items())}
    return [plain(each) for each in thing] if isinstance(thing, (tuple, list)) else thing


def make_design(spec: Spec, components: Mapping[str, Component] | None = None) -> Design:
    """Design a cluster. Raises BindError when needs and offers do not meet, ValueError for a broken component."""
    known = registry() if components is None else components
    sites = [(each, bind.place(each, known)) for each in spec.by_site]
    instances = bind.joined(placed for _, placed in sites)
    declarations = dict(sorted(each for site in sites for each in bind.declare(*site).items()))
    homes = {host.name: site for site in sites for host in site[0].hosts}
    bindings = bind.bindings(spec, instances, declarations)
    flows = bind.flows(spec, declarations, bindings)
    rules = {host.name: outgoing(spec, host.name, declarations, bindings) for host in spec.hosts}
    by_client = grouped((each.client, each) for each in bindings)
    accounts = grouped((each.server, each.need.account) for each in bindings if each.need.account)
    contexts = {
        member: Context(
            spec=own,
            host=spec.host(member.host),
            member=member,
            layer=placed[member.component].layer,
            peers=tuple(map(spec.host, placed[member.component].hosts)),
            bindings=tuple(by_client.get(member, ())),
            accounts=tuple(sorted(set(accounts.get(member, ())))),
            flows=tuple(flow for flow in flows if flow.target == member.host),
            outgoing=rules[member.host],
            identities=bind.identities(declarations, member.host),
        )
        for member in declarations
        for own, placed in (homes[member.host],)
    }
    stages = bind.stages(instances, bindings)
    parts = _build(instances, contexts, stages)
    bind.refuse_double_claims(declarations, parts)
    _refuse_unknown_values(parts)
    return Design(
        spec=spec,
        components=MappingProxyType({name: each.component for name, each in instances.items()}),
        declarations=MappingProxyType(declarations),
        bindings=bindings,
        flows=flows,
        stages=stages,
        contexts=MappingProxyType(contexts),
        parts=MappingProxyType(parts),
        registry=known,
    )


def _build(
    instances: bind.Instances, contexts: Mapping[Member, Context], stages: tuple[tuple[str, ...], ...]
) -> dict[Member, tuple[Part, ...]]:
    """Return the parts of every member: its own, and those by which it looks after the others on its host."""
    parts = {member: instances[member.component].component.build(context) for member, context in contexts.items()}
    neighbours: dict[str, list[Neighbour]] = {}
    for each in (instances[name] for stage in stages for name in stage):
        for member in (Member(each.name, host) for host in each.hosts):
            neighbours.setdefault(member.host, []).append(_neighbour(each.component, contexts[member], parts[member]))
    for member, context in contexts.items():
        if look_after := instances[member.component].component.monitoring.look_after:
            parts[member] += look_after(context, tuple(neighbours[member.host]))
    return parts


def _neighbour(engine: Component, context: Context, parts: tuple[Part, ...]) -> Neighbour:
    units = (part.name for part in parts if isinstance(part, Unit) and part.running)
    leading = engine.leading
    return Neighbour(
        member=context.member,
        vital=engine.vital,
        probes=engine.probes(context),
        services=() if engine.system else tuple(name for name in units if name.endswith(".service")),
        roles=leading.roles,
        standby_roles=leading.standby_roles,
        switchover=leading.switchover(context, "") if leading.switchover and len(context.peers) > 1 else None,
        drain_host=engine.drain_host(context),
        application=context.layer.name if engine.kind == "app" else "",
    )


def _refuse_unknown_values(parts: Mapping[Member, tuple[Part, ...]]) -> None:
    known = {"pki/ca.crt", PICTURE, RUNBOOK, OWN_NAMES, LAB_KEY, GENERATION}
    for part in (part for own in parts.values() for part in own):
        if isinstance(part, Secret):
            known |= {part.name, old(part.name), new(part.name)}
        elif isinstance(part, KeyPair):
            known.add(part.name)
        elif isinstance(part, Certificate):
            known |= {f"{part.name}.crt", f"{part.name}.key", f"{part.authority}.crt"}
    for member, own in parts.items():
        for part in own:
            if isinstance(part, File) and (missing := values_in(part.content) - known):
                raise ValueError(f"{part.path} of {member.name} names values nobody declares: {sorted(missing)}")


def problems(spec: Spec, components: Mapping[str, Component] | None = None) -> tuple[Problem, ...]:
    """Return the faults of a spec that only the engines know."""
    known = registry() if components is None else components
    placed = ((site, each) for site in spec.by_site for each in bind.place(site, known).values())
    return tuple(fault for site, each in placed for fault in each.component.rules.check(site, each.layer))


def weaknesses(spec: Spec, components: Mapping[str, Component] | None = None) -> tuple[Finding, ...]:
    """Return the weaknesses of a valid spec, as every engine sees them; with sites, those of the first one."""
    known = registry() if components is None else components
    general, spec = general_weaknesses(spec, known), spec.by_site[0]
    instances = bind.place(spec, known)
    own = (finding for each in instances.values() for finding in each.component.rules.weaknesses(spec, each.layer))
    # Engines say the same of each layer that is one in the file.
    return tuple(dict.fromkeys((*own, *unreachable_layers(spec, instances), *general)))
