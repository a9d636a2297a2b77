"""The TLS proxy: ends the encrypted connections of edge hosts on each host of an application."""

from holdfast.core.contract.component import Component, Rules
from holdfast.core.contract.outage import outage_if_all_fail
from holdfast.engines.edge.tlsproxy.build import build, declare, new_defaults, place
from holdfast.engines.edge.tlsproxy.probes import probes

component = Component(
    name="tlsproxy",
    purpose="lets visitors' requests travel encrypted from the edge to an application on another host",
    place=place,
    declare=declare,
    build=build,
    probes=probes,
    rules=Rules(new_defaults=new_defaults, outage=outage_if_all_fail("no request reaches an application")),
)
