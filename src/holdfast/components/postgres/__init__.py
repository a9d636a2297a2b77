"""PostgreSQL under Patroni: one leader that takes writes, and replicas that take over automatically."""

from holdfast.components.databases import database_rules
from holdfast.components.postgres.activity import activity
from holdfast.components.postgres.build import build, declare
from holdfast.components.postgres.faults import MILESTONES, faults
from holdfast.components.postgres.guarantees import guarantees
from holdfast.components.postgres.inspection import inspections
from holdfast.components.postgres.names import own_names
from holdfast.components.postgres.operations import (
    has_database,
    reason_to_restart_leader_first,
    rebuild,
    restore,
    search,
    survive,
    switchover,
)
from holdfast.components.postgres.probes import probes, reason_not_to_replace, violations, watches
from holdfast.components.postgres.sites import forget_sites
from holdfast.components.postgres.spec import PostgresOptions, check, new_defaults, outage, weaknesses
from holdfast.components.postgres.steps import stop_requiring_replicas
from holdfast.components.postgres.symptoms import SYMPTOMS
from holdfast.model.contract import Component, Diagnostics, Drills, Leading, Membership, Recovery, Rules

component = Component(
    name="postgres",
    purpose="the database",
    kind="database",
    aliases=("postgresql", "pg", "pgsql", "psql", "patroni", "postgis"),
    default=True,
    allows_several_layers=True,
    options=PostgresOptions,
    two_sites=True,
    declare=declare,
    build=build,
    probes=probes,
    membership=Membership(
        data_folders=lambda context: (own_names(context).data,),
        replicated=True,
        prepare_to_shrink=stop_requiring_replicas,
        rebuild=rebuild,
        survive=survive,
        forget_sites=forget_sites,
    ),
    rules=database_rules(
        guarantees,
        Rules(
            check=check,
            weaknesses=weaknesses,
            new_defaults=new_defaults,
            outage=outage,
            dropped_on_survivor=("sync_replicas",),
        ),
    ),
    leading=Leading(
        roles=("leader",),
        standby_roles=("sync standby",),
        switchover=switchover,
        in_place_reason=reason_to_restart_leader_first,
        violations=violations,
        irreplaceable_reason=reason_not_to_replace,
    ),
    recovery=Recovery(search=search, restore=restore, has_database=has_database),
    drills=Drills(faults=faults, watches=watches, milestones=MILESTONES),
    diagnostics=Diagnostics(symptoms=SYMPTOMS, inspections=inspections, activity=activity),
)
