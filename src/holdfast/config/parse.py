"""Parse the text of a cluster file into a Spec, reporting all errors at once, each with its position."""

from collections.abc import Callable, Iterable, Iterator, Mapping, Set
from dataclasses import replace
from types import MappingProxyType
from typing import Any

from holdfast.config import yamltext
from holdfast.config.draft import Draft, make_draft
from holdfast.config.errors import LocatedError, SourceError, SpecError, closest_match
from holdfast.config.fields import quote_input
from holdfast.config.options.ports import with_free_ports
from holdfast.config.spec import Layer, Problem, Source, Spec
from holdfast.config.validation.layer_conflicts import layer_conflicts
from holdfast.config.validation.messages import describe_path
from holdfast.config.yamltext import Node, Path
from holdfast.core.contract.component import Component, Instance
from holdfast.core.design import bind
from holdfast.core.registry import registry

# Takes a source directory, relative to the cluster file, and the name of its layer. Returns the source's digest.
ReadSource = Callable[[str, str], str]


def parse(
    text: str,
    file: str,
    read_source: ReadSource,
    components: Mapping[str, Component] | None = None,
    applied_shifts: Mapping[str, int] = MappingProxyType({}),
) -> Spec:
    """Return the Spec that ``text`` describes; ``file`` is the file name shown in error messages.

    ``read_source`` returns the digest of a layer's source directory, or raises SourceError. For ``applied_shifts``,
    see `config/options/ports.py`. Raises SpecError with every error in the text.
    """
    all_components = registry() if components is None else components
    root, syntax_errors = yamltext.read(text, file)
    if root is None or not isinstance(root.value, dict):
        raise SpecError(syntax_errors or [_not_a_mapping_error(root, text, file)])
    if syntax_errors:
        # Malformed YAML would cause spurious errors in the later checks.
        raise SpecError(syntax_errors)
    data = yamltext.to_plain_data(root)
    if not any(closest_match(key, ("name", "hosts", "layers")) for key in data):
        hint = "it needs `name`, `hosts` and `layers` at the top"
        raise SpecError([LocatedError(file, 1, 1, "this is not a cluster file", hint)])
    draft = make_draft(data, all_components)
    draft = replace(draft, spec=with_free_ports(draft.spec, applied_shifts))
    sources, source_errors = _read_sources(draft.spec, all_components, data, read_source)
    sites = draft.spec.by_site
    # Some options, such as `vip`, are checked twice: by `make_draft` and by an engine. Report each error only once.
    reported_messages = {error.message for error in draft.errors}
    errors = [*draft.errors, *source_errors]
    for site_spec in sites:
        placement_errors = _find_placement_errors(replace(draft, spec=site_spec), all_components)
        errors += (error for error in placement_errors if error.message not in reported_messages)
    # Check conflicts only in a valid file: otherwise an unparsable layer would be reported as missing.
    if not errors:
        errors = [error for site_spec in sites for error in layer_conflicts(site_spec, all_components)]
    if errors:
        raise SpecError(locate_problems(text, file, errors))
    return replace(draft.spec, sources=MappingProxyType(sources))


def locate_problems(text: str, file: str, problems: Iterable[Problem]) -> Iterator[LocatedError]:
    """Yield the problems with their line and column in ``text``, which must be well-formed YAML."""
    root, _ = yamltext.read(text, file)
    assert root is not None
    for problem in problems:
        yield yamltext.locate(root, problem.path, problem.on_key).to_error(file, problem.message, problem.hint)


def explicit_key_paths(text: str) -> frozenset[Path]:
    """Return the paths of all keys that ``text`` sets explicitly."""
    root, _ = yamltext.read(text, "")
    return frozenset(yamltext.paths(root)) if root else frozenset()


def _not_a_mapping_error(root: Node | None, text: str, file: str) -> LocatedError:
    hint = "a cluster needs `name`, `hosts` and `layers`"
    if root is None or root.value is None:
        message = "the file holds only comments" if root is None and text.strip() else "the file is empty"
        return LocatedError(file, 1, 1, message, hint)
    kind = "a list" if isinstance(root.value, tuple) else "a single value"
    return root.at.to_error(file, f"the file must be a mapping of keys, not {kind}", hint)


def _find_placement_errors(draft: Draft, components: Mapping[str, Component]) -> Iterator[Problem]:
    """Yield the errors that appear once the components of one site are placed on hosts."""
    instances = [
        instance
        for instance in bind.place_components(draft.spec, components).values()
        if _can_be_checked(instance, draft)
    ]
    yield from _find_engine_errors(draft, instances)
    yield from _find_idle_hosts(draft, instances)


def _can_be_checked(instance: Instance, draft: Draft) -> bool:
    """Return whether to run an engine's own checks; they are skipped if a layer they examine is unparsable."""
    if instance.layer.name in draft.spec.layers:
        return True
    if not draft.unparsed_layers:
        return True
    # The component has no layer in the spec. If it is an engine, its layer may be among the unparsed ones.
    is_engine = bool(instance.component.kind)
    return not is_engine and bool(draft.spec.layers)


def _find_engine_errors(draft: Draft, instances: Iterable[Instance]) -> Iterator[Problem]:
    # Invalid values are removed from a layer before its engine checks it. The engine's errors are dropped if they
    # may merely result from that removal. An option's path is ("layers", LAYER, OPTION), so [:2] is its layer's path.
    paths_with_errors = {error.path[:2] for error in draft.errors}
    paths_with_invalid_values = {error.path[:2] for error in draft.errors if not error.on_key}
    for instance in instances:
        spec = _without_other_invalid_layers(draft.spec, paths_with_invalid_values, instance.layer)
        for problem in instance.component.rules.check(spec, instance.layer):
            is_option_of_invalid_layer = len(problem.path) == 3 and problem.path[:2] in paths_with_invalid_values
            if problem.path not in paths_with_errors and not is_option_of_invalid_layer:
                yield problem


def _without_other_invalid_layers(spec: Spec, paths_with_invalid_values: Set[Path], layer: Layer) -> Spec:
    """Return the spec without the invalid layers of the same kind as ``layer``. ``layer`` itself is kept.

    An invalid layer has defaults in place of its invalid values, which could cause a false conflict with ``layer``.
    """
    excluded_layers = {
        other.name for other in spec.of_kind(layer.kind) if ("layers", other.name) in paths_with_invalid_values
    }
    excluded_layers.discard(layer.name)
    return replace(spec, layers={name: other for name, other in spec.layers.items() if name not in excluded_layers})


def _find_idle_hosts(draft: Draft, instances: Iterable[Instance]) -> Iterator[Problem]:
    if draft.unparsed_layers or not draft.spec.layers:
        return
    used_hosts = {name for layer in draft.spec.layers.values() for name in layer.hosts}
    used_hosts |= {name for instance in instances if not instance.component.system for name in instance.hosts}
    for host in draft.spec.hosts:
        if host.name not in used_hosts:
            message = f"host {host.name} is in no layer: nothing would run on it"
            yield Problem(("hosts", host.name), message, "add it to a layer, or remove it", on_key=True)


def _read_sources(
    spec: Spec, components: Mapping[str, Component], data: Mapping[str, Any], read_source: ReadSource
) -> tuple[dict[str, Source], list[Problem]]:
    sources: dict[str, Source] = {}
    errors: list[Problem] = []
    for name, layer in spec.layers.items():
        if source_dir := components[layer.engine].releases.source(layer):
            try:
                sources[name] = Source(name, source_dir, read_source(source_dir, name))
            except SourceError as error:
                option_path = _find_option_path(data, name, source_dir)
                message = f"{describe_path(option_path)}: {quote_input(source_dir)} {error.message}"
                errors.append(Problem(option_path, message, error.hint))
    return sources, errors


def _find_option_path(data: Mapping[str, Any], layer: str, value: str) -> Path:
    """Return the path of the layer's option that has ``value``, or the layer's own path if there is none."""
    for key, option_value in data["layers"][layer].items():
        # A directory name that YAML has read as a number keeps its text in `written`.
        if value in (option_value, getattr(option_value, "written", "")):
            return ("layers", layer, key)
    return ("layers", layer)
