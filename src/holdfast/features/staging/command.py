"""The ``staging`` commands: manage a test copy of an application and its data, and release the copy's code."""

import asyncio
from datetime import UTC, datetime
from pathlib import Path
from typing import Annotated

import typer

from holdfast.cli.options import AppOption, FileOption, Format, OutputOption, TimeoutOption, YesOption, emit
from holdfast.cli.terminal import say, show
from holdfast.common.errors import UsageError
from holdfast.core.apply import gate
from holdfast.core.errors import RunError
from holdfast.core.opening import CLUSTER_FILE
from holdfast.features.run.session import program_name, run_in_application
from holdfast.features.staging import promotion
from holdfast.features.staging.engine import tasks
from holdfast.features.staging.engine.names import StagingNames
from holdfast.features.staging.opening import FenceState, observe_copy, parse_opening_time, run_behind_fence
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

    The copy is protected by a password, reaches no outside service, sends no mail, runs no scheduled jobs, and may
    change its own code. It replaces any earlier copy.
    """
    create_staging(file, app, name, yes)


def staging_login(app: AppOption = "", file: FileOption = CLUSTER_FILE) -> None:
    """Print the address of the copy, and the user name and password needed to visit it."""
    cluster, layer, staging = open_staging(file, app)
    password = cluster.vault.values_for(cluster.design, datetime.now(UTC))[StagingNames(layer).password_secret]
    show(f"https://{staging.domain}/  user {VISITOR_USER}, password {password}")


def staging_status(app: AppOption = "", file: FileOption = CLUSTER_FILE, output: OutputOption = Format.TEXT) -> None:
    """Show when the copy was made, whether it is open, and which of its code files have changed since."""
    cluster, layer, staging = open_staging(file, app)
    listing = asyncio.run(fetch_listing(cluster, layer, staging))
    reading = observe_copy(cluster, layer)
    created_s, fence = float(reading.facts.get("made", 0)), FenceState.of(reading)
    created_at, changes = datetime.fromtimestamp(created_s, UTC), promotion.list_changes(listing)
    data = {"domain": staging.domain, "host": staging.host, "made": created_at.isoformat(), **fence.data}
    change_data = [
        {"name": change.name, "kind": change.kind, "left_out": change.exclusion_reason} for change in changes
    ]
    lines = [f"https://{staging.domain}/ on {staging.host}, with data copied {created_at.astimezone():%F %H:%M %Z}"]
    lines.append(fence.text)
    if listing.obstacle:
        lines.append(f"the copy is stopped: {listing.obstacle}")
    lines += change_lines(changes) or ["its code has not changed since it was made or promoted"]
    emit(output, data | {"stopped": listing.obstacle, "changes": change_data}, "\n".join(lines))


def staging_open(
    duration: Annotated[str, typer.Option("--for", metavar="TIME", help="How long, such as 30min; at most 24h.")],
    app: AppOption = "",
    file: FileOption = CLUSTER_FILE,
) -> None:
    """Let the copy reach outside services for a time. The keys in its data and its code then work, as in production.

    The server shuts the copy again by itself, and cuts the connections that are open then.
    """
    _change_fence(file, app, "open", str(parse_opening_time(duration)))


def staging_shut(app: AppOption = "", file: FileOption = CLUSTER_FILE) -> None:
    """Shut the copy now, before the time of `staging open` is over."""
    _change_fence(file, app, "shut")


def _change_fence(file: Path, app: str, *arguments: str) -> None:
    cluster, layer, staging = open_staging(file, app)
    if run_behind_fence(cluster, layer, *arguments):
        raise RunError(f"{staging.host} could not {arguments[0]} the copy: see holdfast staging status")
    show(f"https://{staging.domain}/: {FenceState.of(observe_copy(cluster, layer)).text}")


def staging_update(
    plugins: Annotated[list[str] | None, typer.Argument(help="Install or update only these plugins.")] = None,
    app: AppOption = "",
    file: FileOption = CLUSTER_FILE,
) -> None:
    """Update WordPress, its plugins and its themes on the copy.

    Only the updater may download, from ports 80 and 443. The copy's pages, commands and database stay shut.
    """
    cluster, layer, _ = open_staging(file, app)
    if not (argv := tasks.update_command(layer, tuple(plugins or ()))):
        hint = "run holdfast staging open --for 30min, and then its own updater with holdfast staging run"
        raise UsageError(f"{layer.name} is not a PHP site: {hint}")
    if exit_code := run_behind_fence(cluster, layer, "update", *argv):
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
