"""The ``host patch`` command: install updates."""

import re
from typing import Annotated

import typer

from holdfast.cli.options import FileOption, ListsOption, YesOption
from holdfast.common.errors import UsageError
from holdfast.core.opening import CLUSTER_FILE, open_cluster
from holdfast.features.patch.steps import PatchOptions, patch_hosts
from holdfast.features.patch.types import TIMEOUT_S

_PACKAGE_NAME = re.compile(r"[a-z0-9][a-z0-9+.-]+")
_TIMEOUT_HELP = "Seconds to wait for a host to become healthy. apt is killed if it prints nothing for this long."
_DESPITE_HELP = "Ignore the health of this application, even if it goes down. May be repeated."


def host_patch(
    packages: Annotated[
        list[str] | None, typer.Argument(help="Update only these packages.", show_default=False)
    ] = None,
    all_updates: Annotated[
        bool, typer.Option("--all", help="Install all updates, not only those for security.")
    ] = False,
    rollback: Annotated[
        bool, typer.Option("--rollback", help="Go back to the package versions from before the last patch run.")
    ] = False,
    check_only: Annotated[
        bool, typer.Option("--check", help="Show what would be done, and install nothing.")
    ] = False,
    ignored_apps: Annotated[list[str] | None, typer.Option("--despite", metavar="APP", help=_DESPITE_HELP)] = None,
    lists: ListsOption = None,
    file: FileOption = CLUSTER_FILE,
    yes: YesOption = False,
    timeout_s: Annotated[float, typer.Option("--timeout", min=1, help=_TIMEOUT_HELP)] = TIMEOUT_S,
) -> None:
    """Install security updates, one host after the other.

    Each host hands over any leader role to another host, installs the updates, and restarts its services or reboots.
    The next host begins when the cluster is healthy again. If a host does not become healthy, the run stops.
    """
    names = tuple(packages or ())
    if sum((bool(names), all_updates, rollback)) > 1:
        raise UsageError("choose one: names of packages, --all or --rollback")
    if invalid_names := [name for name in names if not _PACKAGE_NAME.fullmatch(name)]:
        raise UsageError(f"{invalid_names[0]!r} is not the name of a Debian package, such as openssl")
    options = PatchOptions(names, all_updates, rollback, tuple(ignored_apps or ()), lists, timeout_s)
    patch_hosts(open_cluster(file), options, check_only, yes)
