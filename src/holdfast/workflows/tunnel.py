"""Forward a local port to an application's database or cache."""

import asyncio
import os
from pathlib import Path
from urllib.parse import parse_qsl, quote, urlencode, urlsplit, urlunsplit

from holdfast.runner.cluster import Cluster
from holdfast.runner.errors import RunError
from holdfast.views.terminal import say, stdout_console
from holdfast.wire.base import Wire
from holdfast.workflows.clusters import authority_file, keep_open
from holdfast.workflows.remote_command import connect_to_application


async def open_tunnel(cluster: Cluster, component: str, variable: str, command: list[str]) -> int:
    """Open the tunnel through one of the application's hosts; return the command's exit code. Raises RunError."""
    async with connect_to_application(cluster, component) as (wire, wrap_argv):
        result = await wire.run(wrap_argv(("printenv", variable)))
        if result.exit_code:
            raise RunError(f"the application has no {variable}: {result.stderr.strip() or 'there is no such layer'}")
        remote = urlsplit(url := result.stdout.strip())
        port = await wire.forward(remote.port or 0, remote.hostname or "127.0.0.1")
        return await _use_tunnel(wire, local_url(url, port, authority_file(cluster.file)), variable, command)


def local_url(url: str, port: int, authority: Path) -> str:
    """Rewrite a server's URL for this computer: the tunnel's port, and the local path of the cluster's CA.

    The application may have forged the URL, so anything that could direct a client outside the tunnel is dropped.
    """
    parts = urlsplit(url)
    credentials = quote(parts.netloc.rpartition("@")[0], safe=":%")
    parameters = parse_qsl(parts.query)
    query = {name: value for name, value in parameters if (name, value) == ("sslmode", "verify-full")}
    query |= {name: str(authority) for name, value in parameters if value.endswith("/ca.crt")}
    return urlunsplit(
        (parts.scheme, f"{credentials}@127.0.0.1:{port}", quote(parts.path), urlencode(query, safe="/"), "")
    )


async def _use_tunnel(wire: Wire, url: str, variable: str, command: list[str]) -> int:
    if command:
        try:
            process = await asyncio.create_subprocess_exec(*command, env={**os.environ, variable: url})
        except OSError as error:
            raise RunError(f"{command[0]}: {error.strerror}") from None
        return await process.wait()
    stdout_console.print(url, markup=False, highlight=False, soft_wrap=True)
    say("press Ctrl-C to close the tunnel")
    await keep_open(wire)
    return 0
