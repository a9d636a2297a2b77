"""Surround the part of a command that may change an application's schema."""

import asyncio
import sys
from collections.abc import Iterator
from contextlib import contextmanager, redirect_stdout

from holdfast.cli.terminal import say
from holdfast.common.errors import KnownError
from holdfast.core.apply.steps import perform
from holdfast.core.cluster import Cluster
from holdfast.core.operation import Operation, Restart
from holdfast.core.poolers import RESTART_HINT, find_renew_commands, renew_poolers

STALE_NOTICE = "the web processes have prepared statements for the former schema"


@contextmanager
def changing_schema(cluster: Cluster, component: str) -> Iterator[None]:
    """Renew an application's poolers after the block, and restart it if they had stale statements.

    If the block raises an error, the poolers are renewed too, but the restart is left to the operator.
    """
    try:
        yield
    except BaseException:
        if renew_application_poolers(cluster, component):
            say(f"{STALE_NOTICE}; {RESTART_HINT}")
        raise
    if renew_application_poolers(cluster, component):
        say(f"{STALE_NOTICE}, so {component} is restarted, one host at a time")
        # The standard output and the exit code belong to the operator's own command.
        try:
            with redirect_stdout(sys.stderr):
                perform(cluster, Operation(f"restart {component}", (Restart(component),)), yes=True)
        except KnownError as error:
            say(f"the restart failed: {error}; {RESTART_HINT}")


def renew_application_poolers(cluster: Cluster, component: str) -> bool:
    """Run `renew_poolers` over new connections, if the application has poolers."""

    async def renew() -> bool:
        async with cluster.open_fleet() as fleet:
            return await renew_poolers(cluster.design, fleet, component, say)

    return bool(find_renew_commands(cluster.design, component)) and asyncio.run(renew())
