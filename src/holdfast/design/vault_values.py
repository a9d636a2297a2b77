"""Complete a spec with the values that are stored in the vault rather than in the cluster file."""

from collections.abc import Mapping
from dataclasses import replace
from types import MappingProxyType

from holdfast.model.parts import IMPORTED_PREFIX, OPERATOR_SECRET_PREFIX
from holdfast.model.rotation import PHASE_KEY, Phase
from holdfast.model.spec import Spec
from holdfast.model.staging import stagings_in
from holdfast.model.survivor import lost_hosts_in


def with_vault(spec: Spec, vault: Mapping[str, str]) -> Spec:
    """Return the spec with the vault's secret variables, imports, staging copies, lost hosts and rotation phase."""
    variables: dict[str, tuple[str, ...]] = {}
    for name in sorted(vault):
        # A variable that an operator has set is stored as PREFIX/LAYER/VARIABLE.
        prefix, _, rest = name.partition("/")
        layer, _, variable = rest.partition("/")
        if prefix == OPERATOR_SECRET_PREFIX:
            variables[layer] = (*variables.get(layer, ()), variable.upper())
    return replace(
        spec,
        secret_variables=MappingProxyType(variables),
        imported_layers=tuple(
            name.removeprefix(IMPORTED_PREFIX) for name in sorted(vault) if name.startswith(IMPORTED_PREFIX)
        ),
        stagings=stagings_in(vault, spec.layers),
        lost_hosts=lost_hosts_in(vault),
        rotation=Phase(vault.get(PHASE_KEY, "")),
    )
