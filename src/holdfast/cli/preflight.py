"""The verb that examines new servers, and the same as a part of plan and apply."""

import asyncio
from dataclasses import replace
from typing import Annotated

import typer

from holdfast.cli.common import CLUSTER_FILE, FileOption, WithoutOption, beyond_lab, open_cluster
from holdfast.cli.terminal import Format, OutputOption, emit, say, talk
from holdfast.model.errors import Exit, KnownError
from holdfast.runner.cluster import Cluster
from holdfast.runner.plan import Plan
from holdfast.runner.preflight.examine import examine
from holdfast.runner.preflight.findings import Check, Preflight
from holdfast.runner.transition import read_layout
from holdfast.views.preflight import preflight_lines
from holdfast.views.text import listed

SkipPreflightOption = Annotated[
    bool,
    typer.Option("--skip-preflight", help="Do not examine new servers: if a refusal is wrong, or time is short."),
]


class UnfitError(KnownError):
    """The preflight has refused a server."""

    exit = Exit.UNFIT


def preflight(
    file: FileOption = CLUSTER_FILE, output: OutputOption = Format.TEXT, without: WithoutOption = None
) -> None:
    """Check that new servers and their network are fit for the cluster. It changes nothing.

    plan and apply do the same for hosts that are not set up yet. Exit code 7 for a refusal; warnings do not count.
    """
    found = asyncio.run(_examine(open_cluster(file, without=without)))
    emit(output, found.as_json(), preflight_lines(found))
    raise typer.Exit(Exit.UNFIT if found.refuses else Exit.OK)


def require_fit(cluster: Cluster, plan: Plan) -> None:
    """Examine the hosts that a plan would change for the first time, if there are any. Raises UnfitError."""
    if not plan.new_hosts:
        return
    say(f"examining the new servers: {listed(plan.new_hosts)}")
    found = asyncio.run(_examine(cluster))
    # The plan lists these itself, and --take-over may allow them.
    found = replace(found, obstacles=tuple(each for each in found.obstacles if each.check is not Check.TAKEOVER))
    talk.print(preflight_lines(found), soft_wrap=True, markup=False)
    if found.refuses:
        raise UnfitError(
            "nothing was changed; mend what was refused, and see with holdfast preflight if that helped. "
            "If a refusal is wrong, apply and replace take --skip-preflight"
        )


async def _examine(cluster: Cluster) -> Preflight:
    first = read_layout(cluster.vault.path.parent) is None and not cluster.without
    spared = beyond_lab(cluster.file, cluster.design.spec)
    async with cluster.connected() as fleet:
        return await examine(cluster.design, fleet, cluster.vault.id, first, spared)
