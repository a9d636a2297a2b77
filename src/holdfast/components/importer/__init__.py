"""The importer: during a live import, it replicates an application's database and files from the old server."""

from holdfast.components.importer.build import build, check, declare, place
from holdfast.components.importer.probes import probes
from holdfast.model.contract import Component, Rules

component = Component(
    name="importer",
    purpose="replicates data from your old server until the cutover",
    beside_kind="app",
    vital=False,
    place=place,
    declare=declare,
    build=build,
    probes=probes,
    rules=Rules(check=check),
)
