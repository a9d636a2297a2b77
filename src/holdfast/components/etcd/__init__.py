"""etcd: the small consistent store that holds the database's leader lock."""

from holdfast.components.etcd.build import build, data_folder, declare, expel, survive
from holdfast.components.etcd.faults import faults
from holdfast.components.etcd.probes import probes, reason_not_to_replace, violations
from holdfast.components.etcd.spec import check, outage, place, weaknesses
from holdfast.components.etcd.symptoms import SYMPTOMS
from holdfast.model.contract import Component, Diagnostics, Drills, Leading, Membership, Rules

component = Component(
    name="etcd",
    purpose="lets the servers agree on who leads, and who runs scheduled jobs",
    kind="dcs",
    default=True,
    place=place,
    two_sites=True,
    declare=declare,
    build=build,
    probes=probes,
    membership=Membership(
        data_folders=lambda context: (data_folder(context),),
        disposable_folders=lambda context: (data_folder(context),),
        replicated=True,
        survive=survive,
        expel=expel,
    ),
    rules=Rules(check=check, weaknesses=weaknesses, outage=outage),
    # Each restart of a leader causes an election. So the leader is restarted last, which causes only one election.
    leading=Leading(roles=("leader",), violations=violations, irreplaceable_reason=reason_not_to_replace),
    drills=Drills(faults=faults),
    diagnostics=Diagnostics(symptoms=SYMPTOMS),
)
