"""HAProxy: routes visitors to a healthy application server, and applications to the leader of a database or cache."""

from holdfast.core.contract.component import Component, Diagnostics, Drills, Rules
from holdfast.core.contract.outage import outage_if_all_fail
from holdfast.engines.edge.haproxy.build import build, check, declare, place
from holdfast.engines.edge.haproxy.faults import MILESTONES
from holdfast.engines.edge.haproxy.probes import inspections, probes
from holdfast.engines.edge.haproxy.services import drain
from holdfast.engines.edge.haproxy.symptoms import SYMPTOMS
from holdfast.engines.edge.haproxy.web import drain_host

component = Component(
    name="haproxy",
    purpose="routes requests to healthy servers, and connects applications to their databases",
    place=place,
    declare=declare,
    build=build,
    probes=probes,
    drain=drain,
    drain_host=drain_host,
    rules=Rules(check=check, outage=outage_if_all_fail("no request reaches an application")),
    drills=Drills(milestones=MILESTONES),
    diagnostics=Diagnostics(symptoms=SYMPTOMS, inspections=inspections),
)
