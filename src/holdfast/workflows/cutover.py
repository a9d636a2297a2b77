"""End a live import: by a cutover, or by an abort. The old server decides; these commands ask, watch and clean up."""

import asyncio
import sys
import time
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from holdfast.components.importer.names import ImporterNames
from holdfast.components.importer.readings import COPYING, FAILING
from holdfast.model import cutover
from holdfast.model.cutover import DATABASE_JOB, Record
from holdfast.model.errors import UsageError
from holdfast.model.live_import import LiveImport, opened_file
from holdfast.model.member import Member
from holdfast.model.probes import State
from holdfast.model.spec import Layer
from holdfast.moving.database import find_database
from holdfast.moving.old_server import LONG_TIMEOUT_S, OldServer
from holdfast.runner import state
from holdfast.runner.cluster import Cluster
from holdfast.runner.errors import RunError, UnreachableError
from holdfast.runner.fleet import Fleet, observe
from holdfast.views.progress import Progress
from holdfast.views.terminal import confirm, on_interrupt, say
from holdfast.views.text import clean, counted, format_list, unique
from holdfast.wire.base import WireError
from holdfast.workflows.changes import apply_plan
from holdfast.workflows.clusters import cluster_of, open_cluster, open_design, resolve_application
from holdfast.workflows.existing_data import COMMAND, back_up_database, back_up_files
from holdfast.workflows.following import with_live_import
from holdfast.workflows.following_check import open_old_server

CUTOVER_HINT = "the servers finish a pause by themselves, or reopen the old site. Run the same command to continue"
WATCH_TIMEOUT_S, PROGRESS_INTERVAL_S, OPEN_TIMEOUT_S = 5.0, 2.0, 60.0
# A cutover gives up on a copy that has been failing, or has had no host working on it, for this long.
STALL_S = 120.0
# Starts the importer in case an earlier run has stopped it, and waits until it has opened its host to visitors.
_AWAIT_OPEN = 'systemctl start "$0" && until [ -e "$1/open" ]; do sleep 0.2; done'


@dataclass(frozen=True, slots=True)
class Importing:
    """A cluster with a live import. ``is_old_server_lost``: whether the operator has left the old server out."""

    cluster: Cluster
    layer: Layer
    live_import: LiveImport
    is_old_server_lost: bool

    @property
    def names(self) -> ImporterNames:
        """The names of the importer."""
        return ImporterNames(self.layer)

    @property
    def members(self) -> tuple[Member, ...]:
        """The importer on each host."""
        return self.cluster.design.members_of(self.names.member)

    @property
    def jobs(self) -> tuple[str, ...]:
        """The names of the copies, which must all vote for a cutover."""
        spec, hosts = self.cluster.design.spec, self.layer.hosts
        folder_jobs = {
            self.names.folder_job(spec, folder, host) for folder in self.live_import.folders for host in hosts
        }
        return (*((DATABASE_JOB,) if self.live_import.database else ()), *sorted(folder_jobs))


def cut_over(file: Path, app: str, deadline_s: float, without: Sequence[str], yes: bool) -> None:
    """Make the cluster take over from the old server, or continue doing so. Raises RunError, WireError."""
    if not (importing := _open_import(file, app, without, yes)):
        return
    layer, address = importing.layer.name, importing.live_import.address
    with on_interrupt(CUTOVER_HINT):
        if not importing.is_old_server_lost:
            confirm(f"Close the site on {address} for good, and let {layer} take over?", yes)
            pause_s = asyncio.run(_commit(importing, deadline_s)).pause_s
            say(f"committed after a pause of {pause_s:.1f} s: {layer} takes the writes now")
        asyncio.run(_clean_up(importing, is_committed=True))
    importing.cluster.vault.record_import(layer)
    _remove_importer(importing)
    if importing.cluster.design.spec.of_kind("backup"):
        say("making sure that the backups have the new data. If this is interrupted, run holdfast backup run")
        cluster = open_cluster(file, without=sorted(importing.cluster.excluded_hosts))
        if importing.live_import.database:
            back_up_database(cluster, find_database(cluster.design, layer).layer)
        if importing.live_import.folders:
            back_up_files(cluster, layer)
    reopen_command = " ".join((*importing.live_import.old_program, "reopen"))
    say(f"done: {layer} was imported. The old site stays closed; to go back, run on {address}: {reopen_command}")


def abort_import(file: Path, app: str, without: Sequence[str], yes: bool) -> None:
    """End a live import without a cutover, and undo its changes. Raises RunError, WireError."""
    if not (importing := _open_import(file, app, without, yes)):
        return
    layer, address = importing.layer.name, importing.live_import.address
    say(f"visitors who come through the cluster will find the site closed: DNS must point to {address} first")
    outcome = "keep its incomplete copy" if importing.is_old_server_lost else "delete its copy"
    confirm(f"Stop following {address}, and {outcome} in {layer}?", yes)
    with on_interrupt("run the same command to continue"):
        if not importing.is_old_server_lost:
            asyncio.run(_request_abort(importing))
        asyncio.run(_clean_up(importing, is_committed=False))
    _remove_importer(importing)
    if importing.is_old_server_lost:
        say(f"if {address} returns, run there: {' '.join(importing.live_import.old_program)} remove")
        say("to open the copy, remove `closed_until_import`; it may lack the last writes, or whole tables")
    say(f"done: {layer} no longer follows {address}, and stays closed")


def _open_import(file: Path, app: str, without: Sequence[str], yes: bool) -> Importing | None:
    """Return the import in progress. If only the apply at its end remains, finish that and return None."""
    design = open_design(file)
    layer = design.spec.layers[resolve_application(file, design.spec, app)]
    live_import = design.spec.live_imports.get(layer.name)
    old_names = (live_import.address, live_import.ssh_name) if live_import else ()
    cluster = cluster_of(file, design, without=[host for host in without if host not in old_names])
    if live_import:
        return Importing(cluster, layer, live_import, any(host in old_names for host in without))
    plan = asyncio.run(cluster.plan())
    if plan.unfinished:
        apply_plan(cluster, plan, yes, diffs=False, command=COMMAND)
    elif layer.name not in design.spec.imported_layers:
        raise UsageError(f"{layer.name} follows no old server: holdfast app import --from HOST begins that")
    say(f"the import of {layer.name} has ended")
    return None


def _remove_importer(importing: Importing) -> None:
    cluster = with_live_import(importing.cluster, importing.layer, None)
    apply_plan(cluster, asyncio.run(cluster.plan()), yes=True, diffs=False, command=COMMAND)


async def _commit(importing: Importing, deadline_s: float) -> Record:
    """Return the committed record. Raises RunError if the old site stays in charge, and WireError."""
    edges = importing.cluster.design.spec.hosts_of("edge")
    async with open_old_server(importing.cluster, importing.live_import) as old_server:
        if not (record := await old_server.read_record()) or record.state == cutover.PREPARING or record.is_aborting:
            raise RunError("the import is not running: repeat holdfast app import --from, or end it with --abort")
        record = await _await_end_of_pause(old_server, record)
        if record.state == cutover.FOLLOWING:
            record = await old_server.call(
                Record, "begin", jobs=importing.jobs, edges=edges, pause_limit_s=deadline_s
            )
        if record.state == cutover.VERIFYING:
            record = await _await_verification(importing, old_server, record)
        record = await _await_end_of_pause(old_server, record)
    if record.state != cutover.COMMITTED:
        hint = "the old site serves, and the cluster follows it. Run the same command to try again"
        raise RunError(f"the cutover was cancelled: {clean(record.failure)}\n{hint}")
    return record


async def _await_verification(importing: Importing, old_server: OldServer, record: Record) -> Record:
    """Wait until all copies are complete and equal, and begin the pause. Return the record that follows."""
    say("waiting until the copies are complete, and comparing their checksums")
    is_ready = asyncio.Event()
    observer = asyncio.create_task(_observe_cluster(importing, is_ready))
    try:
        while record.state == cutover.VERIFYING:
            if observer.done():
                observer.result()
            if may_pause := not record.missing_jobs and is_ready.is_set():
                # Its probes would take processor time in the pause.
                observer.cancel()
                say("the checksums are equal; pausing the site")
            else:
                await old_server.call(Record, "watch", known=record, timeout_s=PROGRESS_INTERVAL_S)
            record = await old_server.call(Record, "proceed", may_pause=may_pause)
            if may_pause:
                break
    finally:
        observer.cancel()
    return record


async def _observe_cluster(importing: Importing, is_ready: asyncio.Event) -> None:
    """Show what the jobs report, and keep ``is_ready`` set while the new application is healthy on some host.

    This runs until it is cancelled. Raises RunError if a job has stalled, or the application stays unhealthy.
    """
    design, application = importing.cluster.design, f"application {importing.layer.name}"
    app_members = design.members_of(design.member_name_for(importing.layer.name))
    working_at_s = dict.fromkeys((*importing.jobs, application), time.monotonic())
    with Progress(sys.stderr) as progress:
        async with importing.cluster.require_fleet() as fleet:
            while True:
                readings = await observe(design, fleet, frozenset((*importing.members, *app_members)))
                facts = [fact for member in importing.members for fact in readings[member].facts.items()]
                working = {job for job, fact in facts if fact != FAILING}
                is_ready.clear()
                if any(readings[member].state is State.OK for member in app_members):
                    is_ready.set()
                # The application may need the data before it can start.
                if is_ready.is_set() or any(fact == COPYING for _, fact in facts):
                    working.add(application)
                working_at_s |= dict.fromkeys(working & working_at_s.keys(), time.monotonic())
                text = clean(
                    "; ".join(unique(filter(None, (readings[member].warning for member in importing.members))))
                )
                if stalled := [name for name, at_s in working_at_s.items() if time.monotonic() - at_s > STALL_S]:
                    raise RunError(f"{format_list(stalled)}: not ready for the cutover; see holdfast status\n{text}")
                progress.live(text)
                await asyncio.sleep(PROGRESS_INTERVAL_S)


async def _await_end_of_pause(old_server: OldServer, record: Record) -> Record:
    limit_s = time.monotonic() + record.pause_limit_s + STALL_S
    while record.state in cutover.PAUSED_STATES:
        if time.monotonic() > limit_s:
            raise RunError("the old site fails to reopen: on the old server, see journalctl -u 'holdfast-cutover-*'")
        record = await old_server.call(Record, "watch", known=record, timeout_s=WATCH_TIMEOUT_S)
    return record


async def _request_abort(importing: Importing) -> None:
    try:
        async with open_old_server(importing.cluster, importing.live_import) as old_server:
            record = await old_server.read_record() and await old_server.call(Record, "abort", LONG_TIMEOUT_S)
    except WireError as error:
        raise WireError(f"{error}\nIf it is lost for good, add --without {importing.live_import.address}") from error
    if record and record.state == cutover.COMMITTED:
        raise RunError("too late, the cluster takes the writes: finish with holdfast app import --cutover")


async def _clean_up(importing: Importing, *, is_committed: bool) -> None:
    """End the copies in the cluster, and then undo the changes on the old server."""
    cluster, names = importing.cluster, importing.names
    async with cluster.hold_lock(COMMAND) as fleet:
        if fleet.unreachable:
            hint = "run the same command when that host is back, or add --without if it is lost"
            raise UnreachableError("\n".join((*fleet.unreachable.values(), f"the clean-up remains: {hint}")))
        await state.check_up_to_date(fleet, cluster.vault.path.parent)
        hosts = await _select_hosts(fleet, [member.host for member in importing.members], names.command("")[-1])
        if is_committed:
            await _await_opening(importing, fleet, hosts)
        await _run_on_hosts(fleet, hosts, ("systemctl", "stop", names.unit))
        if not is_committed and await _select_hosts(fleet, hosts, opened_file(importing.live_import)):
            command = f"holdfast app import --cutover --without {importing.live_import.address}"
            raise RunError(f"too late, the cluster takes the writes: finish with {command}")
        subcommand = "keep" if is_committed or importing.is_old_server_lost else "discard"
        ended_jobs = await _run_on_hosts(fleet, hosts, names.command(subcommand))
        is_installed = all(member.host in hosts for member in importing.members if member.host in fleet.wires)
        if is_installed and importing.live_import.database and DATABASE_JOB not in ended_jobs:
            raise RunError("the database has no leader; run the same command when holdfast status shows one")
        if not importing.is_old_server_lost:
            async with open_old_server(cluster, importing.live_import) as old_server:
                await old_server.remove()
                if is_committed and (
                    late_files := await old_server.call(list[str], "list_late_files", LONG_TIMEOUT_S)
                ):
                    count = counted(len(late_files), "file")
                    say(f"{count} on the old server came too late to be copied: {format_list(late_files)}")


async def _await_opening(importing: Importing, fleet: Fleet, hosts: list[str]) -> None:
    """Wait until all hosts have opened. Raises RunError."""
    marker = opened_file(importing.live_import)
    if importing.is_old_server_lost:
        if not await _select_hosts(fleet, hosts, marker):
            raise RunError("no host has seen a commit, so the cluster's copy may be incomplete: use --abort")
        await _run_on_hosts(fleet, hosts, ("install", "-D", "-m", "644", "/dev/null", marker))
    names = importing.names
    await _run_on_hosts(
        fleet, hosts, ("timeout", f"{OPEN_TIMEOUT_S}", "sh", "-c", _AWAIT_OPEN, names.unit, names.run_folder)
    )


async def _select_hosts(fleet: Fleet, hosts: Sequence[str], path: str) -> list[str]:
    """Return those of ``hosts`` that are connected and have a file."""
    wires = {host: fleet.wires[host] for host in hosts if host in fleet.wires}
    return [host for host, wire in wires.items() if not (await wire.run(("test", "-e", path))).exit_code]


async def _run_on_hosts(fleet: Fleet, hosts: Sequence[str], argv: Sequence[str]) -> list[str]:
    """Run a command on one host after the other, and return all lines of output. Raises RunError, WireError."""
    lines = []
    for host in hosts:
        if (output := await fleet.wires[host].run(argv, timeout_s=24 * 3600)).exit_code:
            reason = output.stderr.strip().rpartition("\n")[2] or "the importer does not finish; see holdfast status"
            raise RunError(f"{host}: {reason}\nRun the same command to continue")
        lines += output.stdout.splitlines()
    return lines
