"""Keep the floating address on exactly one edge host, and move it to another within a second."""

from holdfast.components.keepalived.build import build, check, declare, drain_host, outage, place
from holdfast.components.keepalived.faults import MILESTONES, faults
from holdfast.components.keepalived.probes import probes, violations
from holdfast.components.keepalived.symptoms import SYMPTOMS
from holdfast.model.contract import Component, Diagnostics, Drills, Leading, Membership, Rules

# No switchover: a restart first sends priority 0, so another host takes the address at once. The holder is
# still changed last, so that the address moves only once.
component = Component(
    name="keepalived",
    purpose="keeps the floating address on a working server",
    place=place,
    declare=declare,
    build=build,
    probes=probes,
    drain_host=drain_host,
    membership=Membership(leaves_first=True),
    rules=Rules(check=check, outage=outage),
    leading=Leading(roles=("holder",), violations=violations),
    drills=Drills(faults=faults, milestones=MILESTONES),
    diagnostics=Diagnostics(symptoms=SYMPTOMS),
)
