"""The announcer: directs traffic to this host or site through a provider's API or a name server."""

from holdfast.core.contract.component import Component, Rules
from holdfast.engines.edge.announcer.build import build, declare, place
from holdfast.engines.edge.announcer.probes import probes
from holdfast.engines.edge.announcer.spec import check

component = Component(
    name="announcer",
    purpose="tells your provider or name server where visitors must go",
    beside_kind="edge",
    vital=False,
    place=place,
    declare=declare,
    build=build,
    probes=probes,
    rules=Rules(check=check),
)
