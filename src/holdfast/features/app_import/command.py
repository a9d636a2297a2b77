"""The ``app import`` command: load an existing site's database and uploaded files, or replicate them live."""

from pathlib import Path
from typing import Annotated

import typer

from holdfast.cli.options import AppOption, FileOption, SiteOption, WithoutOption, YesOption
from holdfast.common.errors import UsageError
from holdfast.config.sources.named_paths import refuse_committed_link
from holdfast.core.opening import CLUSTER_FILE
from holdfast.features.app_import.steps import import_site
from holdfast.features.live_import.cutover import abort_import, cut_over
from holdfast.features.live_import.steps import OldSiteOptions, start_following

DumpArgument = Annotated[
    Path | None, typer.Argument(help="A dump of the old database, plain or compressed (gz, xz, bz2, zst, zip).")
]
FilesOption = Annotated[
    list[str] | None,
    typer.Option(
        "--files",
        help="The old site's uploads: a folder, or a tar or zip archive. "
        "With --from: a folder on the old server, as [FOLDER=]PATH; repeatable.",
    ),
]
DeadlineOption = Annotated[
    float,
    typer.Option(
        "--deadline",
        min=0.1,
        max=45,
        help="Reopen the old site if the cutover pauses it for longer than this many seconds.",
    ),
]


def app_import(
    dump: DumpArgument = None,
    files: FilesOption = None,
    into: Annotated[
        str, typer.Option("--into", help="The application's folder that receives --files, if it has several.")
    ] = "",
    old_server: Annotated[
        str,
        typer.Option(
            "--from",
            help="Start a live import from [USER@]HOST[:PORT], or from another cluster, given its cluster file.",
        ),
    ] = "",
    database: Annotated[str, typer.Option("--database", help="The database on that server, if it has several.")] = "",
    site: SiteOption = "",
    cutover: Annotated[
        bool, typer.Option("--cutover", help="Finish the live import: take over from the old server.")
    ] = False,
    deadline_s: DeadlineOption = 30.0,
    abort: Annotated[bool, typer.Option("--abort", help="Cancel the live import, and undo all its changes.")] = False,
    app: AppOption = "",
    replace: Annotated[bool, typer.Option("--replace", help="Overwrite the existing data, which is lost.")] = False,
    plan: Annotated[
        bool,
        typer.Option(
            "--plan", help="Only print the steps and test-load the dump. With --from: only check the old server."
        ),
    ] = False,
    without: WithoutOption = None,
    file: FileOption = CLUSTER_FILE,
    yes: YesOption = False,
) -> None:
    """Import an existing site's database and uploads into an application.

    It first reads the whole dump, shows its contents, and asks for confirmation. It counts the rows and files that
    arrive. An application with the option `closed_until_import` is then opened to visitors.

    With --from, the import is live: the old site stays online while the cluster replicates its data. --cutover then
    switches to the cluster within seconds.
    """
    if sum(map(bool, (dump, old_server, cutover, abort))) > 1:
        raise UsageError("give only one of DUMP, --from, --cutover and --abort")
    if (cutover or abort) and (files or into or replace or plan):
        raise UsageError("--files, --into, --replace and --plan cannot be combined with --cutover or --abort")
    if not old_server and (database or site or len(files or ()) > 1):
        raise UsageError("--database, --site and a second --files need --from")
    if without and not (cutover or abort):
        raise UsageError("--without needs --cutover or --abort")
    if cutover:
        cut_over(file, app, deadline_s, without or (), yes)
    elif abort:
        abort_import(file, app, without or (), yes)
    elif old_server:
        options = OldSiteOptions(old_server, database, files or (), into, site)
        start_following(file, app, options, replace_data=replace, plan=plan, yes=yes)
    elif dump or files or plan:
        if uploads := Path(files[0]) if files else None:
            refuse_committed_link(uploads)
        import_site(file, app, dump, uploads, into, replace=replace, plan=plan, yes=yes)
    else:
        raise UsageError(
            "nothing to import. Give a DUMP or --files FOLDER; holdfast app import --plan shows the steps"
        )
