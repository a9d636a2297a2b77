"""etcd: the small consistent store that holds the database's leader lock."""

from holdfast.core.contract.component import Component, Diagnostics, Drills, Leading, Membership, Rules
from holdfast.engines.database.etcd.build import build, data_folder, declare, expel, survive
from holdfast.engines.database.etcd.faults import faults
from holdfast.engines.database.etcd.probes import probes, reason_not_to_replace
from holdfast.engines.database.etcd.readings import violations
from holdfast.engines.database.etcd.spec import check, outage, place, weaknesses
from holdfast.engines.database.etcd.symptoms import SYMPTOMS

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
