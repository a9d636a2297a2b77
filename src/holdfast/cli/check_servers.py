"""The ``check servers`` command, which examines new servers. Plan and apply run the same checks."""

import asyncio
from dataclasses import replace
from typing import Annotated

import typer

from holdfast.cli.common import CLUSTER_FILE, FileOption, WithoutOption, addresses_outside_lab, open_cluster
from holdfast.cli.terminal import Format, OutputOption, emit, say, stderr_console
from holdfast.model.errors import Exit, KnownError
from holdfast.runner.cluster import Cluster
from holdfast.runner.plan import Plan
from holdfast.runner.preflight.examine import examine
from holdfast.runner.preflight.findings import Check, Preflight
from holdfast.runner.transition import read_layout
from holdfast.views.preflight import preflight_lines
from holdfast.views.text import format_list

SkipPreflightOption = Annotated[
    bool,
    typer.Option("--skip-preflight", help="Do not examine new servers: if a refusal is wrong, or time is short."),
]


class UnfitError(KnownError):
    """The preflight has refused a server."""

    exit = Exit.UNFIT


def check_servers(
    file: FileOption = CLUSTER_FILE, output: OutputOption = Format.TEXT, without: WithoutOption = None
) -> None:
    """Check that new servers and their network are fit for the cluster. It changes nothing.

    plan and apply do the same for hosts that are not set up yet. Exit code 7 for a refusal; warnings do not count.
    """
    result = asyncio.run(_examine(open_cluster(file, without=without)))
    emit(output, result.as_json(), preflight_lines(result))
    raise typer.Exit(Exit.UNFIT if result.refuses else Exit.OK)


def require_fit(cluster: Cluster, plan: Plan) -> None:
    """Examine the hosts that a plan would change for the first time, if there are any. Raises UnfitError."""
    if not plan.new_hosts:
        return
    say(f"examining the new servers: {format_list(plan.new_hosts)}")
    result = asyncio.run(_examine(cluster))
    # The plan lists these itself, and --take-over may allow them.
    result = replace(
        result, obstacles=tuple(obstacle for obstacle in result.obstacles if obstacle.check is not Check.TAKEOVER)
    )
    stderr_console.print(preflight_lines(result), soft_wrap=True, markup=False)
    if result.refuses:
        raise UnfitError(
            "nothing was changed; mend what was refused, and see with holdfast preflight if that helped. "
            "If a refusal is wrong, apply and replace take --skip-preflight"
        )


async def _examine(cluster: Cluster) -> Preflight:
    is_first_apply = read_layout(cluster.vault.path.parent) is None and not cluster.without
    real_addresses = addresses_outside_lab(cluster.file, cluster.design.spec)
    async with cluster.connected() as fleet:
        return await examine(cluster.design, fleet, cluster.vault.id, is_first_apply, real_addresses)
