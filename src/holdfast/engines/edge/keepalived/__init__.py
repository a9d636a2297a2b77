"""Keep the floating address on exactly one edge host, and move it to another within a second."""

from holdfast.core.contract.component import Component, Diagnostics, Drills, Leading, Membership, Rules
from holdfast.engines.edge.keepalived.build import build, check, declare, drain_host, outage, place
from holdfast.engines.edge.keepalived.faults import MILESTONES, faults
from holdfast.engines.edge.keepalived.probes import probes
from holdfast.engines.edge.keepalived.readings import find_violations
from holdfast.engines.edge.keepalived.symptoms import SYMPTOMS

# This component needs no switchover command: when keepalived stops, it sends a VRRP advertisement with priority 0,
# and another host takes the address at once. `holdfast apply` updates the host that holds the address last, so that
# the address moves only once.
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
    leading=Leading(roles=("holder",), violations=find_violations),
    drills=Drills(faults=faults, milestones=MILESTONES),
    diagnostics=Diagnostics(symptoms=SYMPTOMS),
)
