"""Load tests: find the highest request rate that a cluster serves in time, or hold a given rate."""

import asyncio
import math
from dataclasses import dataclass, replace
from pathlib import Path

from holdfast.cli.page import Page
from holdfast.cli.terminal import say
from holdfast.common.errors import UsageError
from holdfast.core.design.design import Design, to_json_data
from holdfast.core.opening import authority_file, cluster_of, open_design, resolve_application
from holdfast.state.history import RESULT_FILES, record_run
from holdfast.testing.drills.clients.endpoints import Application, applications
from holdfast.testing.drills.environment import Environment
from holdfast.testing.drills.environment_of_file import environment_of, record_experiment
from holdfast.testing.drills.steps import confirm_by_name
from holdfast.testing.load.crowd import CROWD_S, Crowd, make_crowd_client, send_crowd
from holdfast.testing.load.fixed_rate import Tally
from holdfast.testing.load.measure import Capacity, CapacityTest
from holdfast.testing.load.output import capacity_lines, tally_lines
from holdfast.testing.load.visitors import Visitors

# The simulated visitors share this many persistent connections. Without a limit, a short delay would make them open
# many new connections, which would cause further delay.
MAX_CONNECTIONS = 64


@dataclass(frozen=True, slots=True)
class LoadOptions:
    """The options of a load test.

    - ``pages``: the URL paths that the simulated visitors request.
    - ``latency_limit_s``: a slower response counts as late.
    - ``with_failures``: repeat the search for the highest rate with each host down in turn.
    - ``rate_per_s``: hold this rate for ``duration_s``. If it is None, the test searches for the highest rate.
    - ``crowd_factor``: after the search, send a crowd of this many times the highest rate, unless it is 0.
    """

    app: str
    pages: tuple[str, ...]
    latency_limit_s: float
    with_failures: bool
    rate_per_s: float | None
    duration_s: float
    crowd_factor: float


def run_load_test(file: Path, options: LoadOptions, yes: bool) -> tuple[dict[str, object], Page]:
    """Run a load test and record it. Return its results as JSON and as a view. Raises UsageError, RunError."""
    latency_limit_s, rate_per_s = options.latency_limit_s, options.rate_per_s
    design = open_design(file)
    target = _find_application(file, design, options.app)
    environment = environment_of(file, design)
    confirm_by_name(environment, yes, "This slows the running cluster down for some minutes, and turns visitors away")
    # A search for the highest rate keeps a limited number of connections open throughout. A test at a fixed rate
    # must be able to open new connections, because the floating address may move during the test.
    client = (
        target.client if rate_per_s else replace(target.client, max_connections=MAX_CONNECTIONS, renewal_s=math.inf)
    )
    visitors = Visitors(client, options.pages or (target.page,), latency_limit_s)

    async def measure() -> tuple[dict[str, object], Page]:
        try:
            workload = await visitors.detect_workload()
            if rate_per_s:
                tally = await _hold_rate(visitors, rate_per_s, options.duration_s)
                results = {"visitors": workload, "rate_per_s": rate_per_s, "tally": to_json_data(tally)}
                return results, tally_lines(tally, workload, latency_limit_s)
            capacities = await _measure_capacities(file, environment, visitors, options.with_failures)
            crowd = await _exceed_capacity(target, visitors, capacities[0].rate_per_s, options.crowd_factor)
            found = {"capacity": list(map(to_json_data, capacities)), "crowd": crowd and to_json_data(crowd)}
            return {"visitors": workload, **found}, capacity_lines(capacities, workload, latency_limit_s, crowd)
        finally:
            await client.close()

    interrupt_message = "the load test has stopped; check the cluster with holdfast status"
    # A test at a fixed rate may run alongside other commands. A search for the highest rate needs the cluster
    # to itself.
    run_context = (
        record_run(file, "load", design.digest)
        if rate_per_s
        else record_experiment(file, "load", design.digest, interrupt_message)
    )
    with run_context as run:
        results, lines = asyncio.run(measure())
        data = {"cluster": design.spec.name, "application": target.name, "within_s": latency_limit_s, **results}
        run.write(RESULT_FILES["load"], {"schema_version": 1, **data})
    if environment.hypervisor:
        say("The lab's machines share this computer's processors with the load generator. Real servers are faster.")
    return data, lines


async def _hold_rate(visitors: Visitors, rate_per_s: float, duration_s: float) -> Tally:
    """Send requests at a fixed rate. On Ctrl-C, print how many requests have failed or were late so far."""
    say(f"{rate_per_s:g} requests a second for {duration_s:g} s")
    try:
        return await visitors.run_fixed_rate(rate_per_s, duration_s)
    except asyncio.CancelledError:
        tally = visitors.current_tally()
        say(
            f"so far, {tally.failed_count:,} of {tally.request_count:,} requests failed, "
            f"and {tally.late_count:,} more were late"
        )
        raise


async def _measure_capacities(
    file: Path, environment: Environment, visitors: Visitors, with_failures: bool
) -> list[Capacity]:
    cluster = cluster_of(file, environment.design)
    async with CapacityTest(environment, visitors, cluster.status) as test:
        capacities = [await test.find_capacity()]
        if with_failures:
            for host in environment.design.spec.hosts:
                start_rate_per_s = max(1.0, capacities[0].rate_per_s / 2)
                capacities.append(await test.find_capacity_without(host.name, start_rate_per_s))
        return capacities


async def _exceed_capacity(
    target: Application, visitors: Visitors, capacity_per_s: float, factor: float
) -> Crowd | None:
    """Send ``factor`` times the capacity. Returns None if either is 0."""
    if not (factor and capacity_per_s):
        return None
    say(f"a crowd of {factor * capacity_per_s:.0f} requests a second for {CROWD_S:g} s")
    # Buyers have connections of their own, or they would wait behind the crowd on this computer.
    readers, buyers = make_crowd_client(target.client), make_crowd_client(target.client)
    try:
        ordering = buyers if visitors.order_every else None
        return await send_crowd(readers, visitors.pages, factor * capacity_per_s, CROWD_S, ordering)
    finally:
        await asyncio.gather(readers.close(), buyers.close())


def _find_application(file: Path, design: Design, name: str) -> Application:
    """Return the application to test. Raises UsageError if it is ambiguous or has no floating address."""
    layer = resolve_application(file, design.spec, name)
    for candidate in applications(design, authority_file(file)):
        if candidate.name == layer:
            return candidate
    raise UsageError(f"{layer} has no floating address, so it cannot be reached from here")
