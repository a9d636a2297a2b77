"""The ``host patch`` command: install updates."""

import re
from typing import Annotated

import typer

from holdfast.cli.common import FileOption, ListsOption
from holdfast.cli.terminal import YesOption
from holdfast.model.errors import UsageError
from holdfast.model.updates import TIMEOUT_S
from holdfast.workflows.clusters import CLUSTER_FILE, open_cluster
from holdfast.workflows.patch import PatchOptions, patch_hosts

_PACKAGE = re.compile(r"[a-z0-9][a-z0-9+.-]+")
_TIMEOUT_HELP = "Seconds a host may take to become healthy, and an installation may run without output."
_DESPITE_HELP = "Ignore the health of this application, even if it goes down. May be repeated."


def host_patch(
    packages: Annotated[
        list[str] | None, typer.Argument(help="Update only these packages.", show_default=False)
    ] = None,
    everything: Annotated[
        bool, typer.Option("--all", help="Install all updates, not only those for security.")
    ] = False,
    rollback: Annotated[
        bool, typer.Option("--rollback", help="Go back to the versions before the last run.")
    ] = False,
    check: Annotated[bool, typer.Option("--check", help="Show what would be done, and install nothing.")] = False,
    despite: Annotated[list[str] | None, typer.Option("--despite", metavar="APP", help=_DESPITE_HELP)] = None,
    lists: ListsOption = None,
    file: FileOption = CLUSTER_FILE,
    yes: YesOption = False,
    timeout_s: Annotated[float, typer.Option("--timeout", min=1, help=_TIMEOUT_HELP)] = TIMEOUT_S,
) -> None:
    """Install security updates, one host after the other.

    Each host switches over, installs, and restarts its services or reboots. The next one begins when the
    cluster is healthy again. A host that does not come back healthy stops the run.
    """
    names = tuple(packages or ())
    if sum((bool(names), everything, rollback)) > 1:
        raise UsageError("choose one: names of packages, --all or --rollback")
    if invalid := [name for name in names if not _PACKAGE.fullmatch(name)]:
        raise UsageError(f"{invalid[0]!r} is not the name of a Debian package, such as openssl")
    options = PatchOptions(names, everything, rollback, tuple(despite or ()), lists, timeout_s)
    patch_hosts(open_cluster(file), options, check, yes)
