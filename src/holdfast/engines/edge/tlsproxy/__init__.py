"""The TLS proxy: ends the encrypted connections to the applications and internal services of its host."""

from holdfast.core.contract.component import Component, Rules
from holdfast.core.contract.outage import outage_if_all_fail
from holdfast.engines.edge.tlsproxy.build import build, declare, new_defaults, place
from holdfast.engines.edge.tlsproxy.probes import probes

component = Component(
    name="tlsproxy",
    purpose="lets requests travel encrypted to an application or an internal service on another host",
    place=place,
    declare=declare,
    build=build,
    probes=probes,
    rules=Rules(new_defaults=new_defaults, outage=outage_if_all_fail("no request reaches an application")),
)
