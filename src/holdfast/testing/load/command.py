"""The ``drill load`` command: measure how many visitors a cluster can serve."""

from typing import Annotated

import typer

from holdfast.cli.options import AppOption, FileOption, Format, OutputOption, YesOption, emit
from holdfast.common.errors import UsageError
from holdfast.core.opening import CLUSTER_FILE
from holdfast.testing.load.steps import LoadOptions, run_load_test

DEFAULT_DURATION_S = 60.0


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

    The test stops as soon as responses are too slow. With --rate the load is constant, and the test continues even
    while a server dies or an apply runs. If the application is the sample shop, the visitors also place orders.
    """
    if rate_per_s and failures:
        raise UsageError("--rate and --failures cannot be combined: with --rate, take a host down yourself")
    if duration_s and not rate_per_s:
        raise UsageError("--for sets the duration of a test at a fixed rate, so it needs --rate")
    options = LoadOptions(app, tuple(page or ()), within_s, failures, rate_per_s, duration_s or DEFAULT_DURATION_S)
    data, report = run_load_test(file, options, yes)
    emit(output, data, report)
