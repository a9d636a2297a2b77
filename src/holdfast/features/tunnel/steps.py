"""Forward a local port to an application's database or cache."""

import asyncio
import os
from pathlib import Path
from urllib.parse import parse_qsl, quote, unquote, urlencode, urlsplit, urlunsplit

from holdfast.cli.terminal import say, show
from holdfast.core.cluster import Cluster
from holdfast.core.errors import RunError
from holdfast.core.opening import authority_file, keep_open
from holdfast.features.run.steps import connect_to_application
from holdfast.ssh.connection import Wire


async def open_tunnel(cluster: Cluster, component: str, variable: str, command: list[str]) -> int:
    """Forward a local port to a service that the application uses. Raises RunError.

    ``variable`` names the application's environment variable that holds the service's URL.
    ``command`` runs on this computer with that variable pointing at the tunnel, and its exit code is returned.
    Without a command, the local URL is printed and the tunnel stays open until Ctrl-C.
    """
    async with connect_to_application(cluster, component) as (wire, wrap_argv):
        result = await wire.run(wrap_argv(("printenv", variable)))
        if result.exit_code:
            raise RunError(f"the application has no {variable}: {result.stderr.strip() or 'no layer provides it'}")
        url = result.stdout.strip()
        remote_url = urlsplit(url)
        port = await wire.forward(remote_url.port or 0, remote_url.hostname or "127.0.0.1")
        return await _use_tunnel(wire, local_url(url, port, authority_file(cluster.file)), variable, command)


def local_url(url: str, port: int, ca_file: Path) -> str:
    """Rewrite a server's URL to use the tunnel's port and the local copy of the cluster's CA certificate.

    The URL comes from the application's environment, which a compromised application may have changed. So anything
    in the URL that could direct a client outside the tunnel is dropped.
    """
    parts = urlsplit(url)
    credentials = quote(parts.netloc.rpartition("@")[0], safe=":%")
    parameters = parse_qsl(parts.query)
    query = {name: value for name, value in parameters if (name, value) == ("sslmode", "verify-full")}
    query |= {name: str(ca_file) for name, value in parameters if value.endswith("/ca.crt")}
    return urlunsplit(
        (parts.scheme, f"{credentials}@127.0.0.1:{port}", quote(parts.path), urlencode(query, safe="/"), "")
    )


def client_variables(variable: str, url: str) -> dict[str, str]:
    """Return the environment variables for a local client program: ``variable``, set to ``url``.

    For a database, the URL's parts are set as separate variables too, because some clients do not accept a URL.
    """
    parts = urlsplit(url)
    login = {
        "DB_HOST": parts.hostname or "",
        "DB_PORT": str(parts.port),
        "DB_NAME": parts.path.removeprefix("/"),
        "DB_USER": parts.username or "",
        "DB_PASSWORD": unquote(parts.password or ""),
    }
    return {variable: url} | (login if variable == "DATABASE_URL" else {})


async def _use_tunnel(wire: Wire, url: str, variable: str, command: list[str]) -> int:
    if command:
        try:
            process = await asyncio.create_subprocess_exec(*command, env=os.environ | client_variables(variable, url))
        except OSError as error:
            raise RunError(f"{command[0]}: {error.strerror}") from None
        return await process.wait()
    show(url)
    say("press Ctrl-C to close the tunnel")
    await keep_open(wire)
    return 0
