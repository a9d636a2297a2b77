"""The importer: during a live import, it replicates an application's database and files from the old server."""

from holdfast.core.contract.component import Component, Rules
from holdfast.features.live_import.engine.build import build, check, declare, place
from holdfast.features.live_import.engine.probes import probes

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
