"""The verb that measures how many visitors a cluster can serve."""

import asyncio
import math
from dataclasses import replace
from pathlib import Path
from typing import Annotated

import typer

from holdfast.capacity.measure import Capacity, CapacityTest
from holdfast.capacity.visitors import Visitors
from holdfast.cli.common import (
    CLUSTER_FILE,
    AppOption,
    FileOption,
    application,
    authority_file,
    cluster_of,
    open_design,
)
from holdfast.cli.drill_environment import environment_of, experiment
from holdfast.cli.drill_suite import agree
from holdfast.cli.terminal import Format, OutputOption, YesOption, emit, say
from holdfast.design.design import Design, plain
from holdfast.drills.clients.base import LoadError
from holdfast.drills.clients.endpoints import Application, applications
from holdfast.drills.environment import Environment
from holdfast.drills.faults.injector import InjectionError
from holdfast.model.errors import UsageError
from holdfast.runner.runs import RESULTS
from holdfast.runner.site import RunError
from holdfast.views.capacity import capacity_lines

# Visitors share so many connections, and keep them: else a short delay brings a storm of new ones, which is a delay.
CONNECTIONS = 64


def load(
    file: FileOption = CLUSTER_FILE,
    app: AppOption = "",
    page: Annotated[
        list[str] | None,
        typer.Option("--page", help="A page that visitors read, such as /search?q=tea; may be given again."),
    ] = None,
    within_s: Annotated[float, typer.Option("--within", min=0.05, help="Seconds an answer may take.")] = 0.5,
    failures: Annotated[
        bool, typer.Option("--failures", help="Measure it again without each host, one after the other.")
    ] = False,
    output: OutputOption = Format.TEXT,
    yes: YesOption = False,
) -> None:
    """Raise the number of visitors until they wait too long; say how many are served, and name the bottleneck.

    It ends as soon as answers come late. Visitors of the sample shop also order.
    """
    design = open_design(file)
    visited = _visited(file, design, app)
    environment = environment_of(file, design)
    agree(environment, yes, "This slows the running cluster down for its visitors for a minute or more")
    door = replace(visited.door, connections=CONNECTIONS, renewal_s=math.inf)
    visitors = Visitors(door, tuple(page or (visited.page,)), within_s)

    async def measure() -> tuple[str, list[Capacity]]:
        try:
            what = await visitors.arrive()
            return what, await _measure(file, environment, visitors, failures)
        finally:
            await door.close()

    over = "the visitors are gone; holdfast status shows whether all is well"
    with experiment(file, "load", design.digest, over) as run:
        try:
            what, found = asyncio.run(measure())
        except (LoadError, InjectionError) as error:
            raise RunError(str(error)) from error
        data = {
            "schema_version": 1,
            "cluster": design.spec.name,
            "application": visited.name,
            "visitors": what,
            "within_s": within_s,
            "capacity": [plain(each) for each in found],
        }
        run.write(RESULTS["load"], data)
    emit(output, data, capacity_lines(found, what, within_s))
    if environment.hypervisor:
        say("These machines share the processors of this computer, with the visitors. Servers of their own do more.")


async def _measure(file: Path, environment: Environment, visitors: Visitors, failures: bool) -> list[Capacity]:
    cluster = cluster_of(file, environment.design)
    async with CapacityTest(environment, visitors, cluster.status) as test:
        found = [await test.find()]
        for host in environment.design.spec.hosts if failures else ():
            found.append(await test.find_without(host.name, max(1.0, found[0].per_s / 2)))
        return found


def _visited(file: Path, design: Design, name: str) -> Application:
    """Return the application that visitors are sent to. Raises UsageError when that is not clear."""
    meant = application(file, design.spec, name)
    for each in applications(design, authority_file(file)):
        if each.name == meant:
            return each
    raise UsageError(f"{meant} is behind no floating address: nobody can visit it from here")
