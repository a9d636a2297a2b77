"""The ``show`` commands for a cluster's configuration, console, history and topology, and the schema."""

import asyncio
import webbrowser
from collections.abc import Mapping
from pathlib import Path
from typing import Annotated

import typer

from holdfast.cli.options import FileOption, Format, OutputOption, emit, print_json
from holdfast.cli.terminal import say, show, show_plain
from holdfast.common.errors import UsageError
from holdfast.config.schema import schema as cluster_schema
from holdfast.core.cluster import Cluster
from holdfast.core.contract.hooks.monitoring import WebConsole
from holdfast.core.design.design import to_json_data
from holdfast.core.design.render import render_design
from holdfast.core.errors import RunError
from holdfast.core.opening import CLUSTER_FILE, cluster_of, connect_to_first, keep_open, open_cluster, open_design
from holdfast.core.plan.output import plan_lines
from holdfast.core.plan.plan import parse_saved_plan
from holdfast.features.show.output import history_lines
from holdfast.features.show.topology.svg import topology_svg
from holdfast.features.show.topology.text import topology_text
from holdfast.host.files import write
from holdfast.ssh.connection import WireError
from holdfast.state import fetching
from holdfast.state.authority import now
from holdfast.state.history import RunSummary, past_runs, read_json

NO_CONSOLE_MESSAGE = "this cluster has no console: add `metrics: {}` under `layers`, and apply"
STDOUT = Path("-")
RECONNECT_DELAY_S = 1.0


def show_config(
    folder: Annotated[Path, typer.Argument(help="A new or empty folder.")], file: FileOption = CLUSTER_FILE
) -> None:
    """Write all of the cluster's configuration files into a new or empty folder, with placeholders for secrets."""
    if folder.exists() and (not folder.is_dir() or any(folder.iterdir())):
        raise RunError(f"{folder} is not an empty folder: choose an empty or a new one")
    files = render_design(open_design(file))
    for name, text in files.items():
        path = folder / name
        path.parent.mkdir(parents=True, exist_ok=True)
        write(path, text)
    say(f"wrote {len(files)} files to {folder}; secrets and certificates appear as placeholders of the form @@name@@")


def show_console(file: FileOption = CLUSTER_FILE) -> None:
    """Open the web console over SSH. It stays open until Ctrl-C."""
    cluster = open_cluster(file)
    consoles = cluster.design.hook_results_by_host(lambda component: component.monitoring.web_console)
    if not consoles:
        raise RunError(NO_CONSOLE_MESSAGE)
    secret_values = cluster.vault.values_for(cluster.design, now())
    first_console = next(iter(consoles.values()))
    for user, secret_name in first_console.passwords.items():
        say(f"user {user}, password {secret_values[secret_name]}")
    asyncio.run(_open_console(cluster, consoles))


async def _open_console(cluster: Cluster, consoles: Mapping[str, WebConsole]) -> None:
    """Forward a local port to the console of the first host that answers, and open it in the browser.

    If the connection is lost, the port goes to the next host that answers, so that the open page keeps working.
    """
    hosts, port, reported_error = list(consoles), 0, ""
    while True:
        try:
            async with connect_to_first(cluster, hosts) as (host, wire):
                is_first_connection, reported_error = not port, ""
                port = await wire.forward(consoles[host].port, local_port=port)
                url = f"http://127.0.0.1:{port}/"
                say(f"{url} is the console on {host}; press Ctrl-C to close it")
                if is_first_connection:
                    webbrowser.open(url)
                hosts.remove(host)
                hosts.append(host)
                await keep_open(wire)
        except (RunError, WireError) as error:
            if not port:
                raise
            if str(error) != reported_error:
                reported_error = str(error)
                say(f"{error}; trying all hosts until one answers")
        await asyncio.sleep(RECONNECT_DELAY_S)


def show_history(
    run: Annotated[
        str, typer.Argument(help="The ID of a run; show only that run, with its plan.", show_default=False)
    ] = "",
    file: FileOption = CLUSTER_FILE,
    output: OutputOption = Format.TEXT,
) -> None:
    """List what all operators did to the cluster, oldest first. The servers keep this history."""
    cluster = open_cluster(file)
    if cluster.vault.is_new:
        say("this folder has no cluster state: if the cluster already runs, fetch its history with holdfast join")
    else:
        asyncio.run(pull_history(cluster))
    runs = past_runs(file)
    if not run:
        emit(output, {"runs": [to_json_data(summary) for summary in runs]}, history_lines(runs))
    elif selected_run := next((summary for summary in runs if summary.id == run), None):
        _show_run(selected_run, output)
    else:
        raise UsageError(f"there is no run {run}: holdfast show history lists them")


async def pull_history(cluster: Cluster) -> None:
    """Download the records of other operators' commands from the servers."""
    async with cluster.open_fleet() as fleet:
        try:
            await fetching.pull_runs(fleet, cluster.vault.recovery_key, cluster.vault.path.parent)
        except RunError as error:
            say(f"runs of other operators may be missing: {error}")


def _show_run(run: RunSummary, output: Format) -> None:
    plan = read_json(Path(run.folder) / "plan.json")
    emit(output, {"run": to_json_data(run), "plan": plan or None}, history_lines((run,)))
    if plan and output is Format.TEXT:
        show(plan_lines(parse_saved_plan(plan), diffs=True))


def show_topology(
    file: FileOption = CLUSTER_FILE,
    output: OutputOption = Format.TEXT,
    svg: Annotated[Path | None, typer.Option("--svg", help="Write a picture to this file; - is stdout.")] = None,
    live: Annotated[bool, typer.Option("--live", help="Colour the picture by current health.")] = False,
) -> None:
    """Draw hosts, members and who talks to whom."""
    if live and svg is None:
        raise UsageError("--live colours a picture: add --svg FILE (holdfast status shows the state as text)")
    design = open_design(file)
    if svg is not None:
        status = asyncio.run(cluster_of(file, design).status()) if live else None
        svg_text = topology_svg(design, status)
        if svg == STDOUT:
            show_plain(svg_text)
            return
        write(svg, svg_text)
        say(f"wrote the picture to {svg}")
        return
    data = {
        "cluster": design.spec.name,
        "digest": design.digest,
        "hosts": [to_json_data(host) for host in design.spec.hosts],
        "members": [member.name for member in design.members],
        "flows": [to_json_data(flow) for flow in design.flows],
        "stages": [list(stage) for stage in design.stages],
    }
    emit(output, data, topology_text(design))


def show_schema() -> None:
    """Print the JSON Schema of cluster.yaml, for editors."""
    print_json(cluster_schema())
