"""The announcer: directs traffic to this host or site through a provider's API or a name server."""

from holdfast.components.announcer.build import build, declare, place
from holdfast.components.announcer.probes import probes
from holdfast.components.announcer.spec import check
from holdfast.model.contract import Component, Rules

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
