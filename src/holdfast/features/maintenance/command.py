"""The ``app maintenance`` command: show visitors a maintenance page instead of an application."""

import asyncio
from enum import StrEnum
from pathlib import Path
from typing import Annotated

import typer

from holdfast.cli.options import AppOption, FileOption
from holdfast.cli.terminal import say
from holdfast.common.errors import UsageError
from holdfast.core.opening import CLUSTER_FILE, open_cluster, resolve_application
from holdfast.core.status.output import MODE_DESCRIPTIONS
from holdfast.features.maintenance.steps import make_page, read_page, set_maintenance_page


class Position(StrEnum):
    """Whether the maintenance page is switched on or off."""

    ON = "on"
    OFF = "off"


def app_maintenance(
    position: Annotated[Position, typer.Argument(help="on or off.")],
    app: AppOption = "",
    message: Annotated[str, typer.Option("--message", help="The text on the standard page.")] = "",
    page_file: Annotated[
        Path | None, typer.Option("--page", help="An HTML file of your own: UTF-8, at most 64 KiB.")
    ] = None,
    file: FileOption = CLUSTER_FILE,
) -> None:
    """Switch an application's maintenance page on or off, at once and on all edge hosts.

    Visitors get the page with status 503. The application, its workers and its jobs go on running.
    """
    if position is Position.OFF and (message or page_file):
        raise UsageError("--message and --page can only be used with `on`")
    if message and page_file:
        raise UsageError("give either --message or --page")
    if position is Position.OFF:
        page = ""
    elif page_file:
        page = read_page(page_file)
    else:
        page = make_page(message)
    cluster = open_cluster(file)
    layer = resolve_application(file, cluster.design.spec, app)
    report = asyncio.run(set_maintenance_page(cluster, layer, page))
    for host, reason in report.unreachable.items():
        say(f"{host} did not answer ({reason}); it picks up the change when it is back")
    say(f"{layer}: {MODE_DESCRIPTIONS[report.mode].format(app=layer)}")
