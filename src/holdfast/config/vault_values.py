"""Complete a spec with values from the vault, the local file that holds the cluster's secrets and some state."""

from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from functools import partial
from types import MappingProxyType
from typing import Any

from holdfast.config.first_layers import find_first_layers
from holdfast.config.options.ports import find_applied_shifts
from holdfast.config.placement import keep_histories_in_place
from holdfast.config.spec import Spec
from holdfast.core.contract.hooks.live_import import live_imports_in
from holdfast.core.contract.hooks.survivor import lost_hosts_in
from holdfast.core.contract.parts import IMPORTED_PREFIX, OPERATOR_SECRET_PREFIX, variable_of_key
from holdfast.core.design.layout import Layout
from holdfast.host import records
from holdfast.state import formats
from holdfast.state.rotation import PHASE_KEY, Phase
from holdfast.state.staging_copies import stagings_in


def _read_layout(read_state_file: Callable[[str], dict[str, Any]]) -> dict[str, Any]:
    """Return the record of what runs where. After all servers were lost, only the former layout exists."""
    return read_state_file("layout.json") or read_state_file("former-layout.json")


def read_port_shifts(read_state_file: Callable[[str], dict[str, Any]]) -> dict[str, int]:
    """Return the port shift of each layer that has been applied. For the argument, see `with_vault`."""
    return find_applied_shifts(read_state_file("vault.json"), _read_layout(read_state_file).get("layers", ()))


def with_vault(spec: Spec, read_state_file: Callable[[str], dict[str, Any]]) -> Spec:
    """Return the spec with the vault's secret variables, imports, staging copies, lost hosts and rotation phase.

    ``read_state_file`` returns the contents of a JSON file in the cluster's state folder, or {}.
    """
    vault = read_state_file("vault.json")
    formats.refuse_newer_format("the state folder", vault.get(formats.FORMAT_KEY), formats.STATE_FORMAT)
    layout = _read_layout(read_state_file)
    # There is no layout before the first apply. A damaged one is reported by the commands that need it.
    with suppress(ValueError):
        spec = keep_histories_in_place(spec, records.load(Layout, formats.migrate_layout(layout)))
    detect_first_layer = partial(formats.detect_first_layer, vault=vault, applied_members=layout.get("members", ()))
    variables: dict[str, tuple[str, ...]] = {}
    for name in sorted(vault):
        # A variable that an operator has set is stored as PREFIX/LAYER/VARIABLE.
        prefix, _, rest = name.partition("/")
        layer, _, variable = rest.partition("/")
        if prefix == OPERATOR_SECRET_PREFIX:
            variables[layer] = tuple(sorted((*variables.get(layer, ()), variable_of_key(variable))))
    return replace(
        spec,
        secret_variables=MappingProxyType(variables),
        imported_layers=tuple(
            name.removeprefix(IMPORTED_PREFIX) for name in sorted(vault) if name.startswith(IMPORTED_PREFIX)
        ),
        live_imports=MappingProxyType(live_imports_in(vault)),
        first_layers=MappingProxyType(find_first_layers(spec, vault, detect_first_layer)),
        has_mixed_backups=formats.has_mixed_backups(vault),
        stagings=stagings_in(vault, spec.layers),
        lost_hosts=lost_hosts_in(vault),
        rotation=Phase(vault.get(PHASE_KEY, "")),
    )
