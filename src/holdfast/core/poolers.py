"""Make an application's poolers replace their sessions after anything that may have changed its schema.

A pooler keeps prepared statements in its sessions, and hands them to every client that prepares the same text. After
a table has got a new column, they fail for as long as the session lives, even if the driver prepares them again.
"""

import asyncio
from collections.abc import Callable

from holdfast.core.contract.kinds import PooledSqlTerms
from holdfast.core.design.design import Design
from holdfast.core.fleet import Fleet
from holdfast.ssh.connection import WireError

TIMEOUT_S = 60.0
RESTART_HINT = "if requests keep failing, run holdfast app restart"


def find_renew_commands(design: Design, application: str) -> dict[str, tuple[str, ...]]:
    """Return, by host, the command that renews the pooler of the component ``application``."""
    return {
        binding.server.host: binding.offer.terms.renew
        for binding in design.bindings
        if binding.client.component == application and isinstance(binding.offer.terms, PooledSqlTerms)
    }


async def renew_poolers(design: Design, fleet: Fleet, application: str, report: Callable[[str], None]) -> bool:
    """Replace the sessions of a component's poolers, and return whether any had a stale statement.

    If so, the web process needs a restart too: asyncpg would go on expecting the former columns. A failure is only
    reported, because the change of the schema has happened, and must not look as if it had failed.
    """

    async def renew(host: str, argv: tuple[str, ...]) -> bool:
        reason = fleet.unreachable.get(host, "the host is left out")
        if host in fleet.wires:
            try:
                result = await fleet.wires[host].run(argv, timeout_s=TIMEOUT_S)
                if not result.exit_code:
                    return result.stdout.strip() == "stale"
                reason = result.stderr.strip().rpartition("\n")[2]
            except WireError as error:
                reason = str(error)
        report(f"the pooler of {application} on {host} may keep stale statements ({reason}); {RESTART_HINT}")
        return False

    return any(await asyncio.gather(*(renew(*entry) for entry in find_renew_commands(design, application).items())))
