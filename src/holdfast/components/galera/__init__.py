"""MariaDB with Galera: every member has all changes, and one of them takes the writes."""

from holdfast.components.databases import database_rules
from holdfast.components.galera.activity import activity
from holdfast.components.galera.archive import (
    back_up,
    dump,
    inventory,
    make_restore_test_task,
    open_copy,
    restore_part,
    start_due,
)
from holdfast.components.galera.build import build, declare, rebuild, switchover
from holdfast.components.galera.faults import MILESTONES, faults
from holdfast.components.galera.guarantees import guarantees
from holdfast.components.galera.inspection import inspections
from holdfast.components.galera.migrations import migration_stall
from holdfast.components.galera.names import own_names
from holdfast.components.galera.probes import explain_irreplaceable, find_split_brains, probes, watches
from holdfast.components.galera.recovery import has_database, restore, search, survive
from holdfast.components.galera.sites import forget_sites
from holdfast.components.galera.spec import GaleraOptions, check, check_sites, outage, weaknesses
from holdfast.components.galera.symptoms import SYMPTOMS
from holdfast.model.contract import BackupTasks, Component, Diagnostics, Drills, Leading, Membership, Recovery, Rules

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
        survive=survive,
        forget_sites=forget_sites,
    ),
    rules=database_rules(
        guarantees,
        Rules(
            check=check,
            check_references=check_sites,
            weaknesses=weaknesses,
            outage=outage,
            dropped_on_survivor=("arbitrator",),
        ),
    ),
    leading=Leading(
        roles=("writer",),
        standby_roles=("replica",),
        switchover=switchover,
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
