"""The ``app tunnel`` command: connect local programs to an application's database or cache over SSH."""

import asyncio
from typing import Annotated

import typer

from holdfast.cli.options import AppOption, FileOption
from holdfast.common.errors import UsageError
from holdfast.core.opening import CLUSTER_FILE, open_cluster, resolve_application
from holdfast.features.tunnel.steps import open_tunnel

# The environment variables that give an application the URLs of its database and cache.
URL_VARIABLES = {"database": "DATABASE_URL", "cache": "CACHE_URL"}


def app_tunnel(
    what: Annotated[str, typer.Argument(help="What to connect to: database or cache.")] = "database",
    command: Annotated[list[str] | None, typer.Argument(help="A program to run with the tunnel, after --.")] = None,
    app: AppOption = "",
    file: FileOption = CLUSTER_FILE,
) -> None:
    """Open a tunnel to an application's database or cache. It always reaches the current leader.

    Without a command, the tunnel's URL is printed with its password, and the tunnel stays open until Ctrl-C. A
    command gets the URL in DATABASE_URL or CACHE_URL, and the tunnel closes when the command exits. For a database,
    it also gets DB_HOST, DB_PORT, DB_NAME, DB_USER and DB_PASSWORD.
    """
    if what not in URL_VARIABLES:
        raise UsageError(
            f"{what!r} is neither database nor cache. To run a program that reads DATABASE_URL or DB_HOST, use "
            f"holdfast app tunnel database -- {what}. For other clients, see docs/how-to/another-app.md"
        )
    cluster = open_cluster(file)
    component = cluster.design.member_name_for(resolve_application(file, cluster.design.spec, app))
    raise typer.Exit(asyncio.run(open_tunnel(cluster, component, URL_VARIABLES[what], command or [])))
