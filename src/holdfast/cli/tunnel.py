"""The verb that leads programs on this computer to an application's data, over SSH."""

import asyncio
import os
from pathlib import Path
from typing import Annotated
from urllib.parse import parse_qsl, quote, urlencode, urlsplit, urlunsplit

import typer

from holdfast.cli.common import (
    CLUSTER_FILE,
    AppOption,
    FileOption,
    application,
    authority_file,
    cluster_of,
    keep_open,
    open_design,
)
from holdfast.cli.remote_command import as_application
from holdfast.cli.terminal import out, say
from holdfast.model.errors import UsageError
from holdfast.runner.cluster import Cluster
from holdfast.runner.errors import RunError
from holdfast.wire.base import Wire

# What an application calls the way to its data.
VARIABLES = {"database": "DATABASE_URL", "cache": "CACHE_URL"}


def tunnel(
    what: Annotated[str, typer.Argument(help="database or cache")] = "database",
    command: Annotated[list[str] | None, typer.Argument(help="A program to run meanwhile, after --.")] = None,
    app: AppOption = "",
    file: FileOption = CLUSTER_FILE,
) -> None:
    """Open a tunnel to an application's database or cache. It always reaches the current leader.

    Without a command the URL is printed, with its password, and works until Ctrl-C. A command finds it in
    DATABASE_URL or CACHE_URL, and the tunnel closes when it exits.
    """
    if what not in VARIABLES:
        raise UsageError(f"{what!r} is neither database nor cache: holdfast tunnel database -- {what}")
    design = open_design(file)
    layer, cluster = application(file, design.spec, app), cluster_of(file, design)
    raise typer.Exit(asyncio.run(_lead(cluster, design.serving(layer), VARIABLES[what], command or [])))


async def _lead(cluster: Cluster, component: str, variable: str, command: list[str]) -> int:
    """Lead there by way of a host of the application; return the command's exit code. Raises RunError."""
    async with as_application(cluster, component) as (wire, argv):
        answer = await wire.run(argv(("printenv", variable)))
        if answer.exit_code:
            raise RunError(f"the application has no {variable}: {answer.stderr.strip() or 'there is no such layer'}")
        there = urlsplit(url := answer.stdout.strip())
        port = await wire.forward(there.port or 0, there.hostname or "127.0.0.1")
        return await _use(wire, local_url(url, port, authority_file(cluster.file)), variable, command)


def local_url(url: str, port: int, authority: Path) -> str:
    """Return a server's URL as it is on this computer: another port, and the file of the cluster's own CA.

    The application may have forged it, so whatever could lead a client out of the tunnel is left out.
    """
    parts = urlsplit(url)
    login = quote(parts.netloc.rpartition("@")[0], safe=":%")
    asked = parse_qsl(parts.query)
    query = {name: text for name, text in asked if (name, text) == ("sslmode", "verify-full")}
    query |= {name: str(authority) for name, text in asked if text.endswith("/ca.crt")}
    return urlunsplit((parts.scheme, f"{login}@127.0.0.1:{port}", quote(parts.path), urlencode(query, safe="/"), ""))


async def _use(wire: Wire, url: str, variable: str, command: list[str]) -> int:
    if command:
        try:
            process = await asyncio.create_subprocess_exec(*command, env={**os.environ, variable: url})
        except OSError as error:
            raise RunError(f"{command[0]}: {error.strerror}") from None
        return await process.wait()
    out.print(url, markup=False, highlight=False, soft_wrap=True)
    say("press Ctrl-C to close the tunnel")
    await keep_open(wire)
    return 0
