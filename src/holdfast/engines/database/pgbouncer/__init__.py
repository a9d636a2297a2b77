"""PgBouncer: keeps a web process connected while its database changes the leader, and lets its queries wait."""

from holdfast.core.contract.component import Component, Rules
from holdfast.engines.database.pgbouncer.build import build, declare, place
from holdfast.engines.database.pgbouncer.probes import probes
from holdfast.engines.database.pgbouncer.spec import check, outage

component = Component(
    name="pgbouncer",
    purpose="pools an application's database connections, so that it does not notice a switchover",
    beside_kind="app",
    place=place,
    declare=declare,
    build=build,
    probes=probes,
    rules=Rules(check=check, outage=outage),
)
