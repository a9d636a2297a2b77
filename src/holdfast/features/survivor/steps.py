"""`holdfast restore --survivor`: continue from the only server that is left."""

import asyncio
import time
from collections.abc import Collection, Iterator
from dataclasses import replace
from datetime import UTC, datetime
from difflib import unified_diff
from pathlib import Path

from holdfast.cli.terminal import confirm, on_interrupt, say
from holdfast.common.errors import UsageError
from holdfast.config.load import cluster_text
from holdfast.config.options.storage import offsite_folder_of
from holdfast.config.parse import parse
from holdfast.core.apply.steps import perform, require_all_hosts
from holdfast.core.cluster import Cluster
from holdfast.core.design.design import make_design
from holdfast.core.design.layout import Layout
from holdfast.core.host_changes.phases import Phase
from holdfast.core.host_changes.transfer_plan import layer_of
from holdfast.core.host_changes.transition import read_layout
from holdfast.core.opening import cluster_of, open_cluster
from holdfast.core.operation import Operation, backup_tasks
from holdfast.features.survivor.cluster_file import rewrite_for_survivor
from holdfast.features.survivor.recovery import (
    assess_losses,
    detach,
    format_command,
    give_up_lost_hosts,
    has_early_version,
    make_departure_phase,
)
from holdfast.host import files


def continue_from_survivor(
    survivor: str, file: Path, timeout_s: float, yes: bool, known_off: Collection[str] = ()
) -> None:
    """Give up all other hosts, and make ``survivor`` a cluster of one server. An interrupted run can be repeated.

    ``known_off`` names the hosts that the operator knows to be off, in case SSH cannot tell.
    """
    cluster, command = open_cluster(file, timeout_s), format_command(survivor)
    layout = _read_valid_layout(cluster, survivor)
    if len(layout.hosts) > 1:
        _confirm_and_give_up(cluster, layout, survivor, yes, known_off)
    with on_interrupt(f"run holdfast {command} again to continue"):
        cluster = replace(open_cluster(file, timeout_s), is_in_repair=True)
        if len(layout.hosts) > 1:
            asyncio.run(detach(cluster, layout))
        say(f"planning the start of {survivor} as a cluster of one server")
        plan = asyncio.run(cluster.plan())
    require_all_hosts(plan, f"run holdfast {command} again to continue")
    if len(layout.hosts) == 1:
        confirm(f"{survivor} is the only host already. Apply {file} to it, and make backups?", yes)
    perform(cluster, Operation(command, (plan,), time.monotonic()), yes=True)
    say(f"{survivor} takes writes again")
    if tasks := backup_tasks(cluster.design, datetime.now(UTC), excluded_hosts=frozenset()):
        perform(cluster, Operation(command, tasks), yes=True)
    say(f"done: {survivor} is a cluster of one server. To grow it, add two empty servers to {file}, and apply")


def _read_valid_layout(cluster: Cluster, survivor: str) -> Layout:
    """Return the cluster's layout: its hosts and their members, as of the last apply.

    Raises UsageError if the cluster cannot continue from ``survivor``.
    """
    spec, layout = cluster.design.spec, read_layout(cluster.vault.path.parent)
    if not cluster.file.is_file():
        raise UsageError("--survivor rewrites the cluster file, so it cannot read it from standard input")
    if not layout:
        raise UsageError("this folder does not know the cluster's hosts: holdfast join gets them from the survivor")
    if spec.sites or layout.sites:
        raise UsageError(
            "with two sites, put the surviving site in charge instead: holdfast site switch SITE --lost SITE"
        )
    addresses = {host.name: host.address for host in layout.hosts}
    host_names = [host.name for host in spec.hosts if addresses.get(host.name) == host.address]
    if survivor not in host_names:
        raise UsageError(f"--survivor {survivor}: no such host in the cluster; known: {', '.join(host_names)}")
    if layout.survivor not in ("", survivor):
        raise UsageError(f"{survivor} was given up: run holdfast {format_command(layout.survivor)} to continue")
    if len(layout.hosts) == 1 and len(spec.hosts) > 1:
        raise UsageError(f"{survivor} is the only host already: holdfast apply adds the others")
    return layout


def _confirm_and_give_up(
    cluster: Cluster, layout: Layout, survivor: str, yes: bool, known_off: Collection[str]
) -> None:
    """Record that all other hosts are given up, and rewrite the cluster file for the survivor.

    The operator must first confirm the possible losses, unless an interrupted run has already recorded the decision.
    """
    file, spec = cluster.file, cluster.design.spec
    old_text = cluster_text(file)
    # The survivor writes its off-site backups into a new folder.
    new_folder_number = max(layout.site_number, layout.highest_folder_number) + 1
    new_text = rewrite_for_survivor(old_text, spec, survivor, new_folder_number)
    # The source directories get a dummy digest, which is replaced with the real one in the next statement.
    survivor_spec = parse(new_text, f"{file} (rewritten for {survivor} alone)", lambda *_: "0" * 64)
    survivor_spec = replace(survivor_spec, sources=spec.sources, secret_variables=spec.secret_variables)
    # The phase describes the step from the current layout to the survivor alone. It "releases" the lost hosts.
    phase = make_departure_phase(layout, make_design(survivor_spec))
    lost_hosts = ", ".join(host.name for host in phase.released)
    if not layout.survivor:
        alone = cluster_of(file, cluster.design, without=[host.name for host in spec.hosts if host.name != survivor])
        if asyncio.run(has_early_version(alone)):
            say(f"{survivor} was set up before version 1.1. Comparing it with the backups replaces its programs.")
            say("If you stop after that, its backups of files and its patching fail until the next apply.")
            confirm(f"Replace Holdfast's programs on {survivor}?", yes)
        say(f"checking that {lost_hosts} do not answer, and comparing {survivor} with the backups")
        losses = asyncio.run(assess_losses(alone, phase, known_off))
        diff = unified_diff(old_text.splitlines(), new_text.splitlines(), str(file), str(file), n=0, lineterm="")
        for line in (*diff, "", *losses, *_describe_consequences(cluster, phase)):
            say(line)
        confirm(f"Give up {lost_hosts} for good, and continue from {survivor}?", yes)
    give_up_lost_hosts(cluster, phase)
    if new_text != old_text:
        # Keep the former cluster file under a numeric suffix. A copy with such a name is never packed into a release.
        former_file = Path(f"{file.resolve()}.{datetime.now(UTC):%Y%m%d%H%M%S}")
        for path, text in ((former_file, old_text), (file.resolve(), new_text)):
            files.replace(path, text, file.stat().st_mode & 0o777)
        say(f"{file} now lists only {survivor}; the former file is saved as {former_file.name}")


def _describe_consequences(cluster: Cluster, phase: Phase) -> Iterator[str]:
    """Yield the consequences of giving up the other hosts, apart from the losses that `assess_losses` reports."""
    lost_hosts, design = {host.name for host in phase.released}, phase.after
    lost_archives = (name for name, hosts in phase.start.archives.items() if lost_hosts.issuperset(hosts))
    for layer in sorted({layer_of(design, name) for name in lost_archives if name in design.components}):
        yield f"{layer}: its history (backups, logs or metrics) was only on the lost hosts, so it starts empty"
    yield "Caches may be missing their latest changes. Queued mail and unshared files on the lost hosts are gone."
    if folder := offsite_folder_of(design.spec):
        yield (
            f"Off-site backups go to the new folder {folder}. The earlier ones stay until you delete them. "
            f"To use them, add --from {phase.start.site_number} to holdfast restore and holdfast backup list."
        )
    if unfenced_hosts := sorted(name for name in lost_hosts if not cluster.vault.can_lock_out(name)):
        yield (
            f"NEVER start {', '.join(unfenced_hosts)} in this network again. An earlier version of Holdfast set "
            "them up, so they would not take themselves out of service, and could claim the floating address."
        )
