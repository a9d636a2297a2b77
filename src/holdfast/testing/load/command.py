"""The ``drill load`` command: measure how many visitors a cluster can serve."""

from typing import Annotated

import typer

from holdfast.cli.options import AppOption, FileOption, Format, OutputOption, YesOption, emit
from holdfast.common.errors import UsageError
from holdfast.core.opening import CLUSTER_FILE
from holdfast.testing.load.steps import LoadOptions, run_load_test

DEFAULT_DURATION_S, DEFAULT_CROWD_FACTOR = 60.0, 3.0


def drill_load(
    file: FileOption = CLUSTER_FILE,
    app: AppOption = "",
    page: Annotated[
        list[str] | None,
        typer.Option("--page", help="A page that visitors read, such as /search?q=tea. May be repeated."),
    ] = None,
    within_s: Annotated[
        float, typer.Option("--within", min=0.05, help="The longest acceptable response time, in seconds.")
    ] = 0.5,
    failures: Annotated[
        bool, typer.Option("--failures", help="Repeat the measurement with each host down in turn.")
    ] = False,
    crowd_factor: Annotated[
        float | None,
        typer.Option(
            "--crowd",
            min=0,
            max=100,
            help=f"End with a crowd of this many times the capacity; 0 for none. Default: {DEFAULT_CROWD_FACTOR:g}.",
        ),
    ] = None,
    rate_per_s: Annotated[
        float | None,
        typer.Option("--rate", min=0.1, help="Keep the load at this many requests a second, and count failures."),
    ] = None,
    duration_s: Annotated[
        float | None,
        typer.Option("--for", min=1, help=f"Seconds to keep the load at --rate. Default: {DEFAULT_DURATION_S:g}."),
    ] = None,
    output: OutputOption = Format.TEXT,
    yes: YesOption = False,
) -> None:
    """Add simulated visitors until responses are too slow, then report the cluster's capacity and its bottleneck.

    A crowd then shows what happens beyond the capacity. With --rate the load is constant, and the test continues even
    while a server dies or an apply runs. If the application is the sample shop, the visitors also place orders.
    """
    if rate_per_s and failures:
        raise UsageError("--rate and --failures cannot be combined: with --rate, take a host down yourself")
    if duration_s and not rate_per_s:
        raise UsageError("--for sets the duration of a test at a fixed rate, so it needs --rate")
    if crowd_factor and rate_per_s:
        raise UsageError("--rate and --crowd cannot be combined: for a crowd of your own size, use --rate alone")
    if crowd_factor and crowd_factor < 1:
        raise UsageError("--crowd is a multiple of the capacity, so it must be at least 1, or 0 for no crowd")
    factor = DEFAULT_CROWD_FACTOR if crowd_factor is None else crowd_factor
    pages, duration_s = tuple(page or ()), duration_s or DEFAULT_DURATION_S
    options = LoadOptions(app, pages, within_s, failures, rate_per_s, duration_s, factor)
    data, report = run_load_test(file, options, yes)
    emit(output, data, report)
