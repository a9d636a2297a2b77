"""The ``show console`` command: open the cluster's web console."""

import asyncio
import webbrowser
from collections.abc import Mapping

from holdfast.cli.common import FileOption
from holdfast.model.monitoring import WebConsole
from holdfast.runner.authority import now
from holdfast.runner.errors import RunError
from holdfast.runner.fleet import Connect
from holdfast.views.terminal import say
from holdfast.wire.base import WireError
from holdfast.workflows.clusters import CLUSTER_FILE, address_of, cluster_of, connect, keep_open, open_design

NO_CONSOLE_MESSAGE = "this cluster has no console: add `metrics: {}` under `layers`, and apply"


def show_console(file: FileOption = CLUSTER_FILE) -> None:
    """Open the web console over SSH. It stays open until Ctrl-C."""
    design = open_design(file)
    consoles = design.hook_results_by_host(lambda engine: engine.monitoring.web_console)
    if not consoles:
        raise RunError(NO_CONSOLE_MESSAGE)
    secret_values = cluster_of(file, design).vault.values_for(design, now())
    for user, secret in next(iter(consoles.values())).passwords.items():
        say(f"user {user}, password {secret_values[secret]}")
    asyncio.run(_serve(consoles, lambda host: connect(address_of(file, design.spec, host))))


async def _serve(consoles: Mapping[str, WebConsole], connect_to: Connect) -> None:
    """Forward a local port to the console of the first host that answers, and open it in the browser."""
    for host, console in consoles.items():
        try:
            wire = await connect_to(host)
        except WireError as error:
            say(str(error))
            continue
        url = f"http://127.0.0.1:{await wire.forward(console.port)}/"
        say(f"{url} is the console on {host}; press Ctrl-C to close it")
        webbrowser.open(url)
        await keep_open(wire)
        return
    raise RunError("no host that serves the console answers")
