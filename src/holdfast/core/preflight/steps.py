"""The preflight: examine new servers before they are changed for the first time."""

import asyncio
from dataclasses import replace

from holdfast.cli.terminal import say, stderr_console
from holdfast.common.errors import Exit, KnownError
from holdfast.common.text import format_list
from holdfast.core.cluster import Cluster
from holdfast.core.host_changes.transition import read_layout
from holdfast.core.opening import addresses_outside_lab, is_lab
from holdfast.core.plan.plan import Plan
from holdfast.core.preflight.examine import examine
from holdfast.core.preflight.findings import Check, Preflight, merge_obstacles
from holdfast.core.preflight.machine import OLD_DATA
from holdfast.core.preflight.mail import check_mail_routes, list_mail_routes
from holdfast.core.preflight.output import preflight_lines


class UnfitError(KnownError):
    """The preflight has refused a server."""

    exit = Exit.UNFIT


def require_preflight_pass(cluster: Cluster, plan: Plan) -> None:
    """Examine the hosts that a plan would change for the first time, if there are any. Raises UnfitError."""
    if not plan.new_hosts:
        asyncio.run(_require_mail_tls(cluster, plan))
        return
    say(f"examining the new servers: {format_list(plan.new_hosts)}")
    result = asyncio.run(examine_servers(cluster))
    # Ignore conflicting services here: the plan lists them itself, and --take-over may allow stopping them.
    result = replace(
        result, obstacles=tuple(obstacle for obstacle in result.obstacles if obstacle.check != Check.TAKEOVER)
    )
    stderr_console.print(preflight_lines(result), soft_wrap=True)
    if result.blocks_apply:
        raise UnfitError(
            "nothing was changed; fix the problems above, and verify with holdfast check servers. "
            "To override a mistaken check, add --skip-preflight to holdfast apply or holdfast host replace"
        )


async def _require_mail_tls(cluster: Cluster, plan: Plan) -> None:
    """Refuse a change of files after which a member would insist on TLS that its mail server lacks."""
    members = {change.member for change in plan.changes if change.key.startswith("file:")}
    routes = [(host, route) for host, route in list_mail_routes(cluster.design, members) if route.tls == "required"]
    if not routes:
        return
    async with cluster.open_fleet() as fleet:
        findings = await check_mail_routes(cluster.design, fleet, routes)
    if refused := next((finding for finding in findings if finding.fails_preflight), None):
        raise UnfitError(f"nothing was changed: {refused.message}; {refused.remedy}. --skip-preflight overrides this")


async def examine_servers(cluster: Cluster) -> Preflight:
    """Run the preflight on the hosts that are not set up yet, and try the mail servers from all hosts."""
    is_first_apply = read_layout(cluster.vault.path.parent) is None and not cluster.excluded_hosts
    real_addresses = addresses_outside_lab(cluster.file, cluster.design.spec)
    async with cluster.open_fleet() as fleet:
        result = await examine(cluster.design, fleet, cluster.vault.id, is_first_apply, real_addresses)
        routes = list_mail_routes(cluster.design, cluster.design.members)
        mail_findings = await check_mail_routes(cluster.design, fleet, routes)
    result = replace(result, obstacles=merge_obstacles((*result.obstacles, *mail_findings)))
    if not is_lab(cluster.file):
        return result
    # In a lab, data in /var/lib/mysql is no obstacle. The lab's machines come with the database package installed,
    # and its installation creates that data.
    obstacles = tuple(obstacle for obstacle in result.obstacles if obstacle.message != f"/var/lib/mysql {OLD_DATA}")
    return replace(result, obstacles=obstacles)
