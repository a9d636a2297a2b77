"""Set and remove the secret variables of an application, and roll them out."""

import asyncio
from collections.abc import Iterable, Mapping
from dataclasses import replace
from pathlib import Path

from holdfast.cli.terminal import say
from holdfast.common.text import format_list
from holdfast.config.spec import Problem, Spec
from holdfast.core.apply.steps import apply_plan
from holdfast.core.design.design import Design, make_design
from holdfast.core.opening import cluster_of
from holdfast.engines.app.spec import AppOptions

APPLY_HINT = "holdfast apply rolls this change out, one server at a time"


def find_override(design: Design, layer: str, name: str) -> Problem | None:
    """Return the problem that a secret of this name would cause: it may replace a value that the cluster gives."""
    component = design.member_name_for(layer)
    context, check = design.context_of(component), design.components[component].rules.check_references

    def find_problems(*names: str) -> Iterable[Problem]:
        return check(replace(context, spec=replace(context.spec, secret_variables={layer: names})))

    other_problems = [problem.path for problem in find_problems()]
    return next((problem for problem in find_problems(name) if problem.path not in other_problems), None)


def select_imported(design: Design, layer: str, values: Mapping[str, str]) -> dict[str, str]:
    """Return ``values`` without those that the cluster or its file decides, and say which ones those are.

    A file from a laptop or another provider has the old DATABASE_URL, and often a debug mode.
    """
    environment = AppOptions.of(design.spec.layers[layer]).environment
    secrets = design.spec.secret_variables.get(layer, ())
    provided = [name for name in values if find_override(design, layer, name)]
    configured = [
        name
        for name in values
        if name in environment and f"@@{name}@@" not in environment[name] and name not in (*secrets, *provided)
    ]
    if provided:
        say(f"left out, because the cluster provides them: {', '.join(provided)}")
    if configured:
        say(f"left out, because `environment` sets them (secret set overrides that): {', '.join(configured)}")
    return {name: value for name, value in values.items() if name not in (*provided, *configured)}


def change_variables(
    file: Path, design: Design, layer: str, values: Mapping[str, str | None], apply: bool, yes: bool
) -> None:
    """Store variables in the vault; None removes one. With ``apply``, nothing is stored unless that is confirmed."""
    cluster = cluster_of(file, make_design(_with_variables(design.spec, layer, values)) if apply else design)
    for name, value in values.items():
        cluster.vault.set_variable(layer, name, value)
    if apply:
        # The apply saves the vault before its first change.
        apply_plan(cluster, asyncio.run(cluster.plan()), yes, diffs=None)
    cluster.vault.save()
    names = f"{format_list(list(values), limit=20)} {'is' if len(values) == 1 else 'are'}"
    result = f"{names} {'removed from' if None in values.values() else 'set for'} {layer}"
    say(result if apply else f"{result}: {APPLY_HINT}")


def _with_variables(spec: Spec, layer: str, values: Mapping[str, str | None]) -> Spec:
    names = {*spec.secret_variables.get(layer, ()), *values} - {name for name in values if values[name] is None}
    variables = {**spec.secret_variables, layer: tuple(sorted(names))}
    return replace(spec, secret_variables={name: variables[name] for name in sorted(variables) if variables[name]})
