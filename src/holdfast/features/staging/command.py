"""The ``staging`` commands: manage a test copy of an application and its data, and release the copy's code."""

import asyncio
from datetime import UTC, datetime
from typing import Annotated

import typer

from holdfast.cli.options import AppOption, FileOption, Format, OutputOption, TimeoutOption, YesOption, emit
from holdfast.cli.terminal import say, show
from holdfast.common.errors import UsageError
from holdfast.core.apply import gate
from holdfast.core.contract.member import Member
from holdfast.core.opening import CLUSTER_FILE
from holdfast.features.run.session import program_name, run_in_application
from holdfast.features.run.steps import run_as_application
from holdfast.features.staging import promotion
from holdfast.features.staging.engine import tasks
from holdfast.features.staging.engine.names import StagingNames
from holdfast.features.staging.output import change_lines
from holdfast.features.staging.steps import (
    create_staging,
    fetch_listing,
    format_command,
    open_staging,
    promote_staging,
    remove_staging,
)
from holdfast.state.staging_copies import VISITOR_USER


def staging_create(
    name: Annotated[str, typer.Option("--name", help="The copy's DNS name; by default staging.DOMAIN.")] = "",
    app: AppOption = "",
    file: FileOption = CLUSTER_FILE,
    yes: YesOption = False,
) -> None:
    """Make a copy of an application on one server: the live release, the files, and the database from the backups.

    The copy is protected by a password, sends no mail, runs no scheduled jobs, and may change its own code. It
    replaces any earlier copy.
    """
    create_staging(file, app, name, yes)


def staging_login(app: AppOption = "", file: FileOption = CLUSTER_FILE) -> None:
    """Print the address of the copy, and the user name and password needed to visit it."""
    cluster, layer, staging = open_staging(file, app)
    password = cluster.vault.values_for(cluster.design, datetime.now(UTC))[StagingNames(layer).password_secret]
    show(f"https://{staging.domain}/  user {VISITOR_USER}, password {password}")


def staging_status(app: AppOption = "", file: FileOption = CLUSTER_FILE, output: OutputOption = Format.TEXT) -> None:
    """Show when the copy was made, and which of its code files have changed since."""
    cluster, layer, staging = open_staging(file, app)
    member = Member(StagingNames(layer).member, staging.host)
    listing = asyncio.run(fetch_listing(cluster, layer, staging))
    readings = asyncio.run(cluster.observe((member,)))
    created_s = float(readings[member].facts.get("made", 0))
    created_at, changes = datetime.fromtimestamp(created_s, UTC), promotion.list_changes(listing)
    data = {"domain": staging.domain, "host": staging.host, "made": created_at.isoformat()}
    change_data = [
        {"name": change.name, "kind": change.kind, "left_out": change.exclusion_reason} for change in changes
    ]
    lines = [f"https://{staging.domain}/ on {staging.host}, with data copied {created_at.astimezone():%F %H:%M %Z}"]
    if listing.obstacle:
        lines.append(f"the copy is stopped: {listing.obstacle}")
    lines += change_lines(changes) or ["its code has not changed since it was made or promoted"]
    emit(output, data | {"stopped": listing.obstacle, "changes": change_data}, "\n".join(lines))


def staging_update(
    plugins: Annotated[list[str] | None, typer.Argument(help="Install or update only these plugins.")] = None,
    app: AppOption = "",
    file: FileOption = CLUSTER_FILE,
) -> None:
    """Update WordPress, its plugins and its themes on the copy."""
    cluster, layer, _ = open_staging(file, app)
    if not (argv := tasks.update_command(layer, tuple(plugins or ()))):
        raise UsageError(f"{layer.name} is not a PHP site: run its own updater with holdfast staging run")
    if exit_code := asyncio.run(run_as_application(cluster, StagingNames(layer).member, argv)):
        raise typer.Exit(exit_code)
    say(f"Test the copy. Next: holdfast {format_command(cluster.design.spec, layer, 'promote')}")


def staging_run(
    command: Annotated[list[str], typer.Argument(help="The command and its arguments, after --.")],
    app: AppOption = "",
    file: FileOption = CLUSTER_FILE,
) -> None:
    """Run a command on the copy, as its user and in its environment. It works as `app run` does."""
    cluster, layer, _ = open_staging(file, app)
    label = f"{format_command(cluster.design.spec, layer, 'run')} {program_name(command)}"
    raise typer.Exit(run_in_application(cluster, StagingNames(layer).member, command, label))


def staging_promote(
    paths: Annotated[list[str] | None, typer.Argument(help="Promote only these source files or folders.")] = None,
    app: AppOption = "",
    file: FileOption = CLUSTER_FILE,
    yes: YesOption = False,
    timeout_s: TimeoutOption = gate.RESTART_TIMEOUT_S,
) -> None:
    """Put the code that was changed on the copy into your source directory, and release that directory.

    The copy's database and uploads are not promoted. Neither are links and hidden files.
    """
    promote_staging(file, app, paths or (), yes, timeout_s)


def staging_remove(app: AppOption = "", file: FileOption = CLUSTER_FILE, yes: YesOption = False) -> None:
    """Remove the copy, with its code, files, database, caught mail, user and passwords."""
    remove_staging(file, app, yes)
