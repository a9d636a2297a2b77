"""Describe the members of a design for a diagnosis, as data that servers can read too."""

import re

from holdfast.core.contract.component import Component
from holdfast.core.contract.context import Context
from holdfast.core.contract.hooks.inspection import Place, Scope, Stage
from holdfast.core.contract.parts import Archive, File, Link, Part, Unit, values_in

_STAGES_BY_KIND = {
    "edge": Stage.EDGE,
    "app": Stage.APPLICATION,
    "database": Stage.DATABASE,
    "cache": Stage.CACHE,
    "files": Stage.FILES,
}
_SERVICE_FILE = re.compile(r"/etc/systemd/system/([^/@]+\.service)")


def make_scope(engine: Component, context: Context, parts: tuple[Part, ...]) -> Scope:
    """Return what a diagnosis examines of the member that has this context and these parts."""
    place = Place(
        stage=Stage.HOST if engine.system or not engine.vital else _STAGES_BY_KIND.get(engine.kind, Stage.ROUTER),
        application=context.layer.name if engine.kind == "app" else "",
        uses=tuple(sorted({binding.server.component for binding in context.bindings})),
        leading_roles=engine.leading.roles,
        is_dcs=engine.kind == "dcs",
        is_vital=engine.vital,
    )
    files = [part for part in parts if isinstance(part, File)]
    units = {part.name for part in parts if isinstance(part, Unit)}
    # Jobs and single workers are started by other units, so the design has only their files.
    unit_files = {match[1] for file in files if (match := _SERVICE_FILE.fullmatch(file.path))}
    probed_units = {name for probe in engine.probes(context) for name in probe.units}
    archives = {part.path for part in parts if isinstance(part, Archive)}
    return Scope(
        context.member.component,
        context.host.name,
        place,
        engine.diagnostics.inspections(context),
        engine.diagnostics.log_files(context),
        units=tuple(sorted(units | unit_files | probed_units)),
        services=tuple(sorted(name for name in units if name.endswith((".service", ".slice")) and "@." not in name)),
        release_links=tuple(part.path for part in parts if isinstance(part, Link) and part.target in archives),
        secret_variables={file.path: _list_secret_variables(file) for file in files if file.path.endswith(".env")},
        has_sites=bool(context.spec.sites),
    )


def _list_secret_variables(file: File) -> tuple[str, ...]:
    return tuple(name for name, value in re.findall(r"(?m)^(\w+)=(.*)", file.content) if values_in(value))
