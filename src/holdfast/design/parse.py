"""From text to Spec: every fault of a file at once, each with its place."""

from collections.abc import Callable, Iterable, Iterator, Mapping, Set
from dataclasses import replace
from types import MappingProxyType
from typing import Any

from holdfast.components import registry
from holdfast.design import bind, yamltext
from holdfast.design.draft import Draft, draft
from holdfast.design.errors import Located, SourceError, SpecError, nearest
from holdfast.design.layer_conflicts import layer_conflicts
from holdfast.design.validation_messages import where
from holdfast.design.yamltext import Node, Path
from holdfast.model.contract import Component, Instance
from holdfast.model.fields import shown
from holdfast.model.spec import Layer, Problem, Source, Spec

# Path beside the file, name of the layer → digest.
ReadSource = Callable[[str, str], str]


def parse(text: str, file: str, read_source: ReadSource, components: Mapping[str, Component] | None = None) -> Spec:
    """Return the spec that a text describes; ``file`` is its name in problems.

    ``read_source`` gives the digest of what a layer has at a path beside the file, or raises SourceError.
    Raises SpecError with every fault of the text.
    """
    known = registry() if components is None else components
    root, malformed = yamltext.read(text, file)
    if root is None or not isinstance(root.value, dict):
        raise SpecError(malformed or [_no_mapping(root, text, file)])
    if malformed:
        # What is malformed makes other things look wrong, which are not.
        raise SpecError(malformed)
    data = yamltext.plain(root)
    if not any(nearest(key, ("name", "hosts", "layers")) for key in data):
        needs = "it needs name, hosts and layers at the top"
        raise SpecError([Located(file, 1, 1, "this is not a cluster file", needs)])
    found = draft(data, known)
    sources, unread = _sources(found.spec, known, data, read_source)
    sites = found.spec.by_site
    placed = dict.fromkeys(fault for each in sites for fault in _placed(replace(found, spec=each), known))
    # An engine sees an option of a site as its layer's, and would blame that too.
    told = {each.message for each in found.faults}
    faults = [*found.faults, *(each for each in placed if each.message not in told), *unread]
    # Only of a sound file: else a layer that cannot be understood would be missed by the others.
    faults = faults or list(dict.fromkeys(fault for each in sites for fault in layer_conflicts(each, known)))
    if faults:
        raise SpecError(_located(root, file, faults))
    return replace(found.spec, sources=MappingProxyType(sources))


def located(text: str, file: str, problems: Iterable[Problem]) -> Iterator[Located]:
    """Yield problems about a good text, each with its place."""
    root, _ = yamltext.read(text, file)
    assert root is not None
    return _located(root, file, problems)


def given(text: str) -> frozenset[Path]:
    """Return the paths of all keys that a text gives a value."""
    root, _ = yamltext.read(text, "")
    return frozenset(yamltext.paths(root)) if root else frozenset()


def _no_mapping(root: Node | None, text: str, file: str) -> Located:
    needs = "a cluster needs name, hosts and layers"
    if root is None or root.value is None:
        only_comments = root is None and text.strip()
        return Located(file, 1, 1, "the file holds only comments" if only_comments else "the file is empty", needs)
    kind = "a list" if isinstance(root.value, tuple) else "a single value"
    return Located(file, root.at.line, root.at.column, f"the file must be a mapping of keys, not {kind}", needs)


def _located(root: Node, file: str, faults: Iterable[Problem]) -> Iterator[Located]:
    for fault in faults:
        mark = yamltext.locate(root, fault.path, fault.on_key)
        yield Located(file, mark.line, mark.column, fault.message, fault.hint)


def _placed(found: Draft, components: Mapping[str, Component]) -> Iterator[Problem]:
    """Yield the faults that show once the components of one site have their hosts."""
    judged = [each for each in bind.place(found.spec, components).values() if _is_judged(each, found)]
    yield from _engine_faults(found, judged)
    yield from _idle_hosts(found, judged)


def _is_judged(instance: Instance, found: Draft) -> bool:
    """Tell whether an engine's own checks make sense: not when a layer that it looks at could not be understood."""
    if instance.layer.name in found.spec.layers:
        return True
    return not found.broken or (not instance.component.kind and bool(found.spec.layers))


def _engine_faults(found: Draft, judged: Iterable[Instance]) -> Iterator[Problem]:
    # An engine judges what is left of its layer: of a layer or option that lost a value it may say what only follows.
    spoilt = {fault.path[:2] for fault in found.faults}
    lost = {fault.path[:2] for fault in found.faults if not fault.on_key}
    for instance in judged:
        for each in instance.component.rules.check(_without(found.spec, lost, instance.layer), instance.layer):
            follows = each.path in spoilt or (len(each.path) == 3 and each.path[:2] in lost)
            if not follows:
                yield each


def _without(spec: Spec, lost: Set[Path], layer: Layer) -> Spec:
    """Return a spec without others of a layer's kind that lost a value: they would seem to claim what they do not."""
    others = {each.name for each in spec.of_kind(layer.kind) if ("layers", each.name) in lost} - {layer.name}
    return replace(spec, layers={name: each for name, each in spec.layers.items() if name not in others})


def _idle_hosts(found: Draft, judged: Iterable[Instance]) -> Iterator[Problem]:
    if found.broken or not found.spec.layers:
        return
    used = {name for layer in found.spec.layers.values() for name in layer.hosts}
    used |= {name for each in judged if not each.component.system for name in each.hosts}
    for host in found.spec.hosts:
        if host.name not in used:
            message = f"host {host.name} is in no layer: it would get nothing"
            yield Problem(("hosts", host.name), message, "add it to a layer, or remove it", on_key=True)


def _sources(
    spec: Spec, components: Mapping[str, Component], data: Mapping[str, Any], read_source: ReadSource
) -> tuple[dict[str, Source], list[Problem]]:
    found: dict[str, Source] = {}
    faults: list[Problem] = []
    for name, layer in spec.layers.items():
        if path := components[layer.engine].releases.source(layer):
            try:
                found[name] = Source(name, path, read_source(path, name))
            except SourceError as error:
                key = _key_of(data, name, path)
                faults.append(Problem(key, f"{where(key)}: {shown(path)} {error.message}", error.hint))
    return found, faults


def _key_of(data: Mapping[str, Any], layer: str, value: str) -> Path:
    """Return the path of the option of a layer that has this value."""
    found = (key for key, each in data["layers"][layer].items() if value in (each, getattr(each, "written", "")))
    return ("layers", layer, *found)[:3]
