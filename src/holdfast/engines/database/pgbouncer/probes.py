"""Probe whether a pooler answers, and whether its application relies on sessions."""

from holdfast.core.contract.context import Context
from holdfast.core.contract.probes import Probe, own_collector
from holdfast.engines.database.pgbouncer.readings import read_pool
from holdfast.engines.database.pgbouncer.spec import PoolerNames


def probes(context: Context) -> tuple[Probe, ...]:
    """Return the probe of one pooler."""
    names = PoolerNames(context.layer)
    return (Probe("pool", own_collector(__package__, settings_file=names.settings_file), read_pool, (names.unit,)),)
