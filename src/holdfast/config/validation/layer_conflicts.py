"""Conflicts between the layers of an otherwise valid file: duplicate layers, missing layers and port clashes."""

from collections.abc import Iterator, Mapping
from dataclasses import replace

from holdfast.common.finding import Finding, Severity
from holdfast.config.spec import Layer, Problem, Spec
from holdfast.config.validation.messages import describe_path
from holdfast.config.yamltext import Path
from holdfast.core.contract.component import Component
from holdfast.core.contract.member import Member
from holdfast.core.design import bind
from holdfast.core.design.bind import Declarations, Instances


def layer_conflicts(spec: Spec, components: Mapping[str, Component]) -> Iterator[Problem]:
    """Yield an error for each duplicate layer, each needed service that no layer offers, and each port clash.

    The same error may be yielded for several hosts.
    """
    yield from _find_duplicate_layers(spec, components)
    instances = bind.place_components(spec, components)
    declarations = bind.declare_members(spec, instances)
    yield from _find_missing_services(spec, instances, declarations, components)
    yield from _find_port_conflicts(spec, instances, declarations)


def unreachable_layers(spec: Spec, instances: Instances) -> Iterator[Finding]:
    """Yield a finding if no layer has a public port, so that only SSH is reachable from outside the cluster."""
    declarations = bind.declare_members(spec, instances).values()
    if not any(offer.public for declaration in declarations for offer in declaration.offers):
        message = "the firewall admits only hosts of the cluster: outside clients can reach only SSH"
        remedy = "run the clients on hosts of the cluster (in layers of the kinds `app` and `edge`)"
        yield Finding(message, ", ".join(sorted(spec.layers)), remedy, Severity.LOW)


def _find_duplicate_layers(spec: Spec, components: Mapping[str, Component]) -> Iterator[Problem]:
    first_by_engine: dict[str, Layer] = {}
    for layer in spec.layers.values():
        other = first_by_engine.setdefault(layer.engine, layer)
        if layer != other and not components[layer.engine].allows_several_layers:
            message = (
                f"layer {layer.name} is a second {layer.kind} with engine {layer.engine}, beside {other.name}; "
                "only one is allowed"
            )
            yield Problem(("layers", layer.name), message, "remove one of them", on_key=True)


def _find_missing_services(
    spec: Spec, instances: Instances, declarations: Declarations, components: Mapping[str, Component]
) -> Iterator[Problem]:
    offered_services = {offer.kind for declaration in declarations.values() for offer in declaration.offers}
    for member, declaration in declarations.items():
        layer = instances[member.component].layer.name
        for need in declaration.needs:
            if need.optional or need.kind in offered_services or layer not in spec.layers:
                continue
            kinds = sorted(_find_providing_kinds(spec, need.kind, components))
            hint = f"add {' or '.join(kinds)} under `layers`" if kinds else f"no engine offers {need.kind}"
            yield Problem(("layers", layer), f"layer {layer} needs layer {' or '.join(kinds) or need.kind}", hint)


def _find_providing_kinds(spec: Spec, service: str, components: Mapping[str, Component]) -> Iterator[str]:
    """Yield each kind of layer that the spec lacks, and that would offer ``service`` if it were added."""
    hosts = (spec.hosts[0].name,)
    for component in components.values():
        kind = component.kind
        if kind and not spec.of_kind(kind):
            layer = Layer(kind, kind, component.name, hosts, component.options.model_construct())
            extended_spec = replace(spec, layers={**spec.layers, kind: layer})
            declarations = (
                component.declare(extended_spec, layer, spec.host(name))
                for name in component.place(extended_spec, layer)
            )
            if any(offer.kind == service for declaration in declarations for offer in declaration.offers):
                yield kind


def _find_port_conflicts(spec: Spec, instances: Instances, declarations: Declarations) -> Iterator[Problem]:
    """Yield an error for each configurable port that another member on the same host also listens on."""
    owners: dict[tuple[str, int], Member] = {}
    reported_paths: set[Path] = set()
    for member, declaration in declarations.items():
        for port in sorted(declaration.listening_ports):
            other = owners.setdefault((member.host, port), member)
            for path, port_owner in _find_conflicting_options(spec, instances, port, member, other):
                if path not in reported_paths:
                    reported_paths.add(path)
                    yield Problem(
                        path,
                        f"port {port} is taken by {port_owner.name}",
                        f"set {describe_path(path)} to another port",
                    )


def _find_conflicting_options(
    spec: Spec, instances: Instances, port: int, member: Member, other: Member
) -> Iterator[tuple[Path, Member]]:
    """Yield the path of each option that sets a conflicting port, with the member that already uses the port.

    ``other`` is the first member on the host that listens on ``port``. It equals ``member`` if the port was free.
    """
    if port == spec.ssh.port:
        yield ("ssh", "port"), member
    if member != other:
        for configurable_member, port_owner in ((member, other), (other, member)):
            layer = instances[configurable_member.component].layer
            if "port" in type(layer.options).model_fields:
                yield ("layers", layer.name, getattr(layer.options, "port_option", "port")), port_owner
                return
