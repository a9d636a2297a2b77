"""HAProxy: routes visitors to a healthy application server, and applications to the leader of a database or cache."""

from holdfast.components.haproxy.build import build, check, declare, place
from holdfast.components.haproxy.faults import MILESTONES
from holdfast.components.haproxy.inspection import inspections
from holdfast.components.haproxy.probes import probes
from holdfast.components.haproxy.services import drain
from holdfast.components.haproxy.symptoms import SYMPTOMS
from holdfast.components.haproxy.web import drain_host
from holdfast.model.contract import Component, Diagnostics, Drills, Rules
from holdfast.model.outage import outage_if_all_fail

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
