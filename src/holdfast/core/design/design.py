"""The design: the desired state of a whole cluster, as one immutable value that is identified by its digest.

A *member* is one component on one host. A *part* is a resource on a server, such as a package, a file or a unit.
A *binding* connects a member to a service that it needs, and a *flow* is a connection that the firewall allows.
"""

import json
from collections.abc import Callable, Mapping
from dataclasses import asdict, dataclass, fields, is_dataclass, replace
from enum import Enum
from functools import cache, cached_property, partial
from hashlib import sha256
from types import MappingProxyType
from typing import Any, TypeVar, TypeVarTuple

from holdfast.common.debian import Debian
from holdfast.common.finding import Finding
from holdfast.common.grouping import group_by_key
from holdfast.common.stored_keys import find_stored_key
from holdfast.config.new_defaults import NewDefault
from holdfast.config.spec import Problem, Spec
from holdfast.config.validation.layer_conflicts import unreachable_layers
from holdfast.config.validation.weaknesses import general_weaknesses
from holdfast.core.contract.component import Component
from holdfast.core.contract.context import Binding, Context, Declaration, Flow, Neighbour
from holdfast.core.contract.hooks.backups import StateCopy
from holdfast.core.contract.hooks.traffic import STATUS_SAMPLE_BYTES
from holdfast.core.contract.kinds import Terms
from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import (
    GENERATION,
    LAB_KEY,
    OWN_NAMES,
    PICTURE,
    RUNBOOK,
    Certificate,
    File,
    KeyPair,
    Once,
    Package,
    Part,
    Secret,
    Step,
    Unit,
    values_in,
)
from holdfast.core.contract.probes import call_of
from holdfast.core.design import bind
from holdfast.core.design.cpu_weights import build_weights
from holdfast.core.design.egress import egress_rules
from holdfast.core.design.scopes import make_scope
from holdfast.core.registry import registry
from holdfast.state.rotation import new_value_name, old_value_name

T = TypeVar("T")
Args = TypeVarTuple("Args")


@dataclass(frozen=True)
class Design:
    """The members, bindings, flows, start order and parts of a cluster. It contacts no server and holds no secret.

    - ``components``: the components, keyed by `Member.component`. The key is the layer's name if the user chose
      one, and otherwise the component's name.
    - ``stages``: the keys of ``components`` in groups, in the order in which the groups start.
    - ``registry``: all available components, whether they are used or not.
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
        """The short form of the digest, as printed in reports."""
        return self.digest[:12]

    def as_json(self) -> dict[str, Any]:
        """Return the design as plain data, from which the digest is computed."""
        return {
            "cluster": self.spec.name,
            # The key is omitted for Debian 13, so that clusters created before this option keep their digests.
            **({} if self.spec.debian is Debian.TRIXIE else {"debian": int(self.spec.debian)}),
            "hosts": [{key: value for key, value in asdict(host).items() if value} for host in self.spec.hosts],
            "promises": to_json_data(self.spec.promises),
            "stages": [list(stage) for stage in self.stages],
            "flows": [{name: getattr(flow, name) for name in _json_keys(Flow)} for flow in self.flows],
            "members": {member.name: [to_json_data(part) for part in parts] for member, parts in self.parts.items()},
        }

    def at(self, site: str) -> "Design":
        """Return the design restricted to one site, or the whole design if ``site`` is empty."""
        if not site:
            return self
        contexts = {member: context for member, context in self.contexts.items() if context.host.site == site}
        names, hosts = {member.component for member in contexts}, {member.host for member in contexts}
        stages = (tuple(name for name in stage if name in names) for stage in self.stages)
        return replace(
            self,
            spec=self.spec.at(site),
            components={name: component for name, component in self.components.items() if name in names},
            declarations={member: self.declarations[member] for member in contexts},
            bindings=tuple(
                binding for binding in self.bindings if binding.client in contexts and binding.server in contexts
            ),
            flows=tuple(flow for flow in self.flows if flow.target in hosts),
            stages=tuple(filter(None, stages)),
            contexts=contexts,
            parts={member: self.parts[member] for member in contexts},
        )

    def at_main_site(self) -> "Design":
        """Return the design without its standby site."""
        return self.at(self.spec.sites[0].name) if self.spec.sites else self

    def members_on(self, host: str) -> tuple[Member, ...]:
        """Return the members of a host in the order they start."""
        order = {name: index for index, stage in enumerate(self.stages) for name in stage}
        members = (member for member in self.members if member.host == host)
        return tuple(sorted(members, key=lambda member: (order[member.component], member)))

    def members_of(self, component: str) -> tuple[Member, ...]:
        """Return the members of a component, sorted by host."""
        return tuple(self._members_by_component.get(component, ()))

    @cached_property
    def _members_by_component(self) -> Mapping[str, list[Member]]:
        return group_by_key((member.component, member) for member in self.contexts)

    @cached_property
    def required_services(self) -> Mapping[str, frozenset[str]]:
        """The kinds of service without which each component cannot work."""
        required = (binding for binding in self.bindings if not binding.need.optional)
        kinds = group_by_key((binding.client.component, binding.offer.kind) for binding in required)
        return {name: frozenset(kinds.get(name, ())) for name in self.components}

    def context_of(self, component: str) -> Context:
        """Return the context of a component's first member, for facts that are the same for all its members."""
        return self.contexts[self.members_of(component)[0]]

    def member_name_for(self, layer: str) -> str:
        """Return the name that the members of a layer have in `Member.component`; "" if there is no such layer.

        ``layer`` may also be a kind, which stands for the first layer of that kind.
        """
        match = self.spec.layers.get(layer) or next(iter(self.spec.of_kind(layer)), None)
        return bind.member_name_of(match) if match else ""

    def hook_results(
        self, get_hook: Callable[[Component], Callable[[Context, *Args], T | None] | None], *arguments: *Args
    ) -> dict[Member, T]:
        """Call an optional hook of each member's component, and return the results that are not None.

        The hook receives the member's context, followed by ``arguments``.
        """
        hooks = {member: get_hook(self.components[member.component]) for member in self.members}
        results = {member: hook(self.contexts[member], *arguments) for member, hook in hooks.items() if hook}
        return {member: result for member, result in results.items() if result is not None}

    def hook_results_by_host(
        self, get_hook: Callable[[Component], Callable[[Context], T | None] | None]
    ) -> dict[str, T]:
        """Return the `hook_results` keyed by host. At most one member on each host may return a result."""
        return {member.host: result for member, result in self.hook_results(get_hook).items()}

    def state_copies(self) -> tuple[StateCopy, ...]:
        """Return the off-site copies of the cluster's state, for all sites."""
        context_by_component_and_site = {
            (member.component, context.host.site): context for member, context in self.contexts.items()
        }
        copy_groups = (
            self.components[name].backups.state_copies(context.spec, context.layer)
            for (name, _), context in context_by_component_and_site.items()
        )
        return tuple(copy for copies in copy_groups for copy in copies)

    def _parts_of_type(self, part_type: type[T]) -> list[T]:
        return [part for parts in self.parts.values() for part in parts if isinstance(part, part_type)]

    def packages(self) -> tuple[str, ...]:
        """Return the names of the Debian packages in the design, sorted, except ``physical_only`` ones."""
        return tuple(sorted({package.name for package in self._parts_of_type(Package) if not package.physical_only}))

    def package_only_commands(self) -> tuple[tuple[str, ...], ...]:
        """Return the commands of steps that need nothing but Debian's packages, each once, sorted."""
        steps = {step for step in self._parts_of_type(Step) if step.needs_only_packages}
        return tuple(sorted(step.argv for step in steps))

    def secrets(self) -> tuple[Secret, ...]:
        """Return every generated password that the design names, each once."""
        return tuple(sorted(set(self._parts_of_type(Secret)), key=lambda part: part.name))

    def key_pairs(self) -> tuple[KeyPair, ...]:
        """Return the key pairs that hosts generate themselves."""
        return tuple(self._parts_of_type(KeyPair))

    def certificates(self) -> tuple[Certificate, ...]:
        """Return every certificate of the cluster's own CAs, each once."""
        return tuple(sorted(set(self._parts_of_type(Certificate)), key=lambda part: part.name))


_JSON_SCALARS = {str, int, float, bool, type(None)}


@cache
def _json_keys(record_class: Any) -> dict[str, str]:
    """Return the JSON key of each field of a dataclass, by the field's name."""
    return {field.name: find_stored_key(record_class, field.name) for field in fields(record_class)}


def to_json_data(value: Any) -> Any:
    """Convert a value to JSON data.

    A dataclass gets the additional key ``kind``, which holds its ``JSON_KIND`` or else its class name in lower case.
    """
    if type(value) in _JSON_SCALARS:
        # Fast path: nearly all values in a design are scalars.
        return value
    if isinstance(value, Enum):
        return value.name.lower()
    if is_dataclass(value) and not isinstance(value, type):
        data = {key: to_json_data(getattr(value, name)) for name, key in _json_keys(type(value)).items()}
        return {"kind": getattr(value, "JSON_KIND", type(value).__name__.lower())} | data
    if isinstance(value, Mapping):
        return {str(key): to_json_data(item) for key, item in sorted(value.items())}
    return [to_json_data(item) for item in value] if isinstance(value, (tuple, list)) else value


def make_design(spec: Spec, components: Mapping[str, Component] | None = None) -> Design:
    """Return the design of a cluster.

    Raises BindError if needs and offers do not match, and ValueError if a component refers to an undeclared value.
    """
    all_components = registry() if components is None else components
    sites = [(site_spec, bind.place_components(site_spec, all_components)) for site_spec in spec.by_site]
    instances = bind.merge_instances(site_instances for _, site_instances in sites)
    declarations: dict[Member, Declaration] = {}
    site_by_host: dict[str, tuple[Spec, bind.Instances]] = {}
    for site_spec, site_instances in sites:
        declarations |= bind.declare_members(site_spec, site_instances)
        site_by_host |= {host.name: (site_spec, site_instances) for host in site_spec.hosts}
    declarations = dict(sorted(declarations.items()))
    bindings = bind.bind_needs(spec, instances, declarations)
    flows = bind.derive_flows(spec, declarations, bindings)
    flows_by_host = {
        host: tuple(group) for host, group in group_by_key((flow.target, flow) for flow in flows).items()
    }
    bindings_by_host = group_by_key((binding.client.host, binding) for binding in bindings)
    egress_by_host = {
        host.name: egress_rules(spec, host.name, declarations, bindings_by_host.get(host.name, ()))
        for host in spec.hosts
    }
    bindings_by_client = group_by_key((binding.client, binding) for binding in bindings)
    accounts = group_by_key((binding.server, binding.need.account) for binding in bindings if binding.need.account)
    identities = group_by_key(
        (member.host, purpose) for member, declaration in declarations.items() for purpose in declaration.identities
    )
    contexts = {}
    for member in declarations:
        site_spec, site_instances = site_by_host[member.host]
        contexts[member] = Context(
            spec=site_spec,
            host=spec.host(member.host),
            member=member,
            layer=site_instances[member.component].layer,
            peers=tuple(map(spec.host, site_instances[member.component].hosts)),
            bindings=tuple(bindings_by_client.get(member, ())),
            accounts=tuple(sorted(set(accounts.get(member, ())))),
            flows=flows_by_host[member.host],
            egress=egress_by_host[member.host],
            identities=tuple(sorted(set(identities.get(member.host, ())))),
        )
    stages = bind.start_stages(instances, bindings)
    parts = _build_parts(instances, contexts, stages)
    bind.refuse_double_claims(declarations, parts)
    _refuse_undeclared_values(parts)
    return Design(
        spec=spec,
        components=MappingProxyType({name: instance.component for name, instance in instances.items()}),
        declarations=MappingProxyType(declarations),
        bindings=bindings,
        flows=flows,
        stages=stages,
        contexts=MappingProxyType(contexts),
        parts=MappingProxyType(parts),
        registry=all_components,
    )


def _build_parts(
    instances: bind.Instances, contexts: Mapping[Member, Context], stages: tuple[tuple[str, ...], ...]
) -> dict[Member, tuple[Part, ...]]:
    """Return the parts of every member, including the parts that monitor its neighbours on the same host."""
    parts = {member: instances[member.component].component.build(context) for member, context in contexts.items()}
    members_in_start_order = (
        Member(name, host) for stage in stages for name in stage for host in instances[name].hosts
    )
    neighbours = group_by_key(
        (member.host, _make_neighbour(instances[member.component].component, contexts[member], parts[member]))
        for member in members_in_start_order
    )
    for member, context in contexts.items():
        if monitor := instances[member.component].component.monitoring.monitor_neighbours:
            parts[member] += monitor(context, tuple(neighbours[member.host]))
        if monitor := instances[member.component].component.monitoring.monitor_site:
            parts[member] += monitor(
                context, tuple(each for host in context.spec.hosts for each in neighbours[host.name])
            )
        parts[member] += tuple(build_weights(instances[member.component].component, parts[member]))
    return parts


def _make_neighbour(engine: Component, context: Context, parts: tuple[Part, ...]) -> Neighbour:
    """Describe a member for the components that monitor it on the same host."""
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
        make_scope=partial(make_scope, engine, context, parts),
        application=context.layer.name if engine.kind == "app" else "",
        traffic=traffic(context, STATUS_SAMPLE_BYTES) if (traffic := engine.diagnostics.traffic) else None,
        violations=call_of(leading.violations) if leading.violations else None,
        guard_unit=engine.guard_unit(context),
        migration=next((part for part in parts if isinstance(part, Once) and part.package), None),
    )


def _refuse_undeclared_values(parts: Mapping[Member, tuple[Part, ...]]) -> None:
    """Raise ValueError if a file refers to a secret, certificate or other value that the design does not declare."""
    declared_values = {"pki/ca.crt", PICTURE, RUNBOOK, OWN_NAMES, LAB_KEY, GENERATION}
    for part in (part for member_parts in parts.values() for part in member_parts):
        if isinstance(part, Secret):
            declared_values |= {part.name, old_value_name(part.name), new_value_name(part.name)}
        elif isinstance(part, KeyPair):
            declared_values.add(part.name)
        elif isinstance(part, Certificate):
            declared_values |= {f"{part.name}.crt", f"{part.name}.key", f"{part.authority}.crt"}
    for member, member_parts in parts.items():
        for part in member_parts:
            if isinstance(part, File) and (missing := values_in(part.content) - declared_values):
                raise ValueError(f"{part.path} of {member.name} refers to undeclared values: {sorted(missing)}")


def find_engine_problems(spec: Spec) -> tuple[Problem, ...]:
    """Return the errors that the engines' own rules find in a spec."""
    return tuple(
        problem
        for site in spec.by_site
        for instance in bind.place_components(site, registry()).values()
        for problem in instance.component.rules.check(site, instance.layer)
    )


def find_new_defaults(design: Design) -> tuple[NewDefault, ...]:
    """Return the changed defaults that apply to a design, each once."""
    new_defaults = (
        new_default
        for site in design.spec.by_site
        for instance in bind.place_components(site, design.registry).values()
        for new_default in instance.component.rules.new_defaults(site, instance.layer)
    )
    return tuple(dict.fromkeys(new_defaults))


def weaknesses(spec: Spec, components: Mapping[str, Component] | None = None) -> tuple[Finding, ...]:
    """Return the general and engine-specific weaknesses of a valid spec. Engines check only the first site."""
    all_components = registry() if components is None else components
    main_site = spec.by_site[0]
    instances = bind.place_components(main_site, all_components)
    findings: list[Finding] = []
    for instance in instances.values():
        findings += instance.component.rules.weaknesses(main_site, instance.layer)
    findings += unreachable_layers(main_site, instances)
    findings += general_weaknesses(spec, all_components)
    # Remove duplicates: a cache layer that was split for each application yields the same finding several times.
    return tuple(dict.fromkeys(findings))
