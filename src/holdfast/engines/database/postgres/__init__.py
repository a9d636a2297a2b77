"""PostgreSQL under Patroni: one leader that takes writes, and replicas that take over automatically."""

from holdfast.core.contract.component import Component, Diagnostics, Drills, Leading, Membership, Recovery, Rules
from holdfast.engines.database.postgres.activity import activity
from holdfast.engines.database.postgres.build import build, declare
from holdfast.engines.database.postgres.faults import MILESTONES, faults
from holdfast.engines.database.postgres.guarantees import guarantees
from holdfast.engines.database.postgres.names import own_names
from holdfast.engines.database.postgres.operations import (
    describe_switchover_cost,
    has_database,
    reason_to_restart_leader_first,
    rebuild,
    restore,
    search,
    survive,
    switchover,
)
from holdfast.engines.database.postgres.probes import inspections, probes, reason_not_to_replace, watches
from holdfast.engines.database.postgres.readings import violations
from holdfast.engines.database.postgres.sites import forget_sites
from holdfast.engines.database.postgres.spec import PostgresOptions, check, new_defaults, outage, weaknesses
from holdfast.engines.database.postgres.steps import stop_requiring_replicas
from holdfast.engines.database.postgres.symptoms import SYMPTOMS
from holdfast.engines.database.rules import database_rules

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
        describe_cost=describe_switchover_cost,
        in_place_reason=reason_to_restart_leader_first,
        violations=violations,
        irreplaceable_reason=reason_not_to_replace,
    ),
    recovery=Recovery(search=search, restore=restore, has_database=has_database),
    drills=Drills(faults=faults, watches=watches, milestones=MILESTONES),
    diagnostics=Diagnostics(symptoms=SYMPTOMS, inspections=inspections, activity=activity),
)
