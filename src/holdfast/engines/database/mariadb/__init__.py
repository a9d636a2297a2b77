"""MariaDB with Galera: every member has all changes, and one of them takes the writes."""

from holdfast.core.contract.component import (
    BackupTasks,
    Component,
    Diagnostics,
    Drills,
    Leading,
    Membership,
    Recovery,
    Rules,
)
from holdfast.engines.database.mariadb.activity import activity
from holdfast.engines.database.mariadb.archive import (
    back_up,
    dump,
    inventory,
    make_restore_test_task,
    open_copy,
    restore_part,
    start_due,
)
from holdfast.engines.database.mariadb.build import build, declare, rebuild, stop_requiring_second_copy, switchover
from holdfast.engines.database.mariadb.faults import MILESTONES, faults
from holdfast.engines.database.mariadb.guarantees import guarantees
from holdfast.engines.database.mariadb.migrations import migration_stall
from holdfast.engines.database.mariadb.names import own_names
from holdfast.engines.database.mariadb.probes import explain_irreplaceable, inspections, probes, watches
from holdfast.engines.database.mariadb.readings import find_split_brains
from holdfast.engines.database.mariadb.recovery import has_database, restore, search, survive
from holdfast.engines.database.mariadb.sites import forget_sites
from holdfast.engines.database.mariadb.spec import (
    GaleraOptions,
    check,
    check_sites,
    new_defaults,
    outage,
    refusals,
    weaknesses,
)
from holdfast.engines.database.mariadb.symptoms import SYMPTOMS
from holdfast.engines.database.rules import database_rules

SWITCHOVER_COST = "new connections wait, so PHP notices nothing; kept connections are closed between two transactions"

component = Component(
    name="galera",
    purpose="the database, for applications written for MySQL",
    kind="database",
    aliases=("mariadb", "maria", "mysql", "percona"),
    options=GaleraOptions,
    allows_several_layers=True,
    two_sites=True,
    declare=declare,
    build=build,
    probes=probes,
    membership=Membership(
        data_folders=lambda context: (own_names(context).data,),
        replicated=True,
        rebuild=rebuild,
        prepare_to_shrink=stop_requiring_second_copy,
        survive=survive,
        forget_sites=forget_sites,
    ),
    rules=database_rules(
        guarantees,
        Rules(
            check=check,
            check_references=check_sites,
            refusals=refusals,
            weaknesses=weaknesses,
            new_defaults=new_defaults,
            outage=outage,
            dropped_on_survivor=("arbitrator",),
        ),
    ),
    leading=Leading(
        roles=("writer",),
        standby_roles=("replica",),
        switchover=switchover,
        describe_cost=lambda _application: SWITCHOVER_COST,
        violations=find_split_brains,
        irreplaceable_reason=explain_irreplaceable,
    ),
    backups=BackupTasks(
        inventory=inventory,
        back_up=back_up,
        test_restore=make_restore_test_task,
        start_due=start_due,
        open_copy=open_copy,
        restore_part=restore_part,
        dump=dump,
    ),
    recovery=Recovery(search=search, restore=restore, has_database=has_database),
    drills=Drills(faults=faults, watches=watches, milestones=MILESTONES),
    diagnostics=Diagnostics(
        symptoms=SYMPTOMS, inspections=inspections, activity=activity, migration_stall=migration_stall
    ),
)
