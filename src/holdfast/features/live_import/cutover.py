"""End a live import, in which the cluster continuously copies a website's data from its old server.

A cutover holds visitors' requests during a short pause, closes the old site, and lets the cluster take the writes. An
abort leaves the old site in service. The old server runs the state machine of both (see
`features/live_import/cutover_state.py`) and keeps its state in a `Record`. The functions here start the transitions,
wait for them, and clean up.
"""

import asyncio
import sys
import time
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from holdfast.cli.progress import Progress
from holdfast.cli.terminal import confirm, on_interrupt, say
from holdfast.common.errors import UsageError
from holdfast.common.text import clean, counted, format_list, unique
from holdfast.config.spec import Layer
from holdfast.core.apply.steps import apply_plan
from holdfast.core.cluster import Cluster
from holdfast.core.contract.hooks.live_import import LiveImport, armed_file, opened_file
from holdfast.core.contract.member import Member
from holdfast.core.contract.probes import State
from holdfast.core.errors import RunError, UnreachableError
from holdfast.core.fleet import Fleet, observe
from holdfast.core.opening import cluster_of, open_cluster, open_design, resolve_application
from holdfast.features.app_import.database import find_database
from holdfast.features.app_import.existing_data import COMMAND, back_up_database, back_up_files
from holdfast.features.live_import import cutover_state
from holdfast.features.live_import.check import open_old_server
from holdfast.features.live_import.cutover_state import DATABASE_JOB, Record
from holdfast.features.live_import.engine.names import ImporterNames
from holdfast.features.live_import.engine.readings import COPYING, FAILING
from holdfast.features.live_import.old_server import LONG_TIMEOUT_S, OldServer
from holdfast.features.live_import.steps import with_live_import
from holdfast.features.run.schema import renew_application_poolers
from holdfast.ssh.connection import WireError
from holdfast.state import copies

CUTOVER_HINT = (
    "if the site is already paused, the servers will complete the cutover or reopen the old site on their own. "
    "Run the same command to continue"
)
# How long one "watch" call waits for the old server's record to change.
WATCH_TIMEOUT_S = 5.0
PROGRESS_INTERVAL_S = 2.0
# How long a host may take to open the application to visitors.
OPEN_TIMEOUT_S = 60.0
COMMAND_TIMEOUT_S = 24 * 3600
# A cutover fails if a copy job has been failing, or has not been running on any host, for this long.
STALL_S = 120.0
# This script starts the importer's unit ($0), which an earlier run may have stopped. It then waits until the importer
# reports in its run folder ($1) that the host is open to visitors.
_AWAIT_OPEN_SCRIPT = 'systemctl start "$0" && until [ -e "$1/open" ]; do sleep 0.2; done'
# Creates the file that is its last argument, or renews its time. The file survives a power cut.
_CREATE_MARKER = ("sh", "-c", 'umask 022 && mkdir -p "${0%/*}" && touch "$0" && sync "$0" "${0%/*}"')


@dataclass(frozen=True, slots=True)
class RunningImport:
    """A live import into ``layer``. ``is_old_server_lost`` is set if --without names the old server."""

    cluster: Cluster
    layer: Layer
    live_import: LiveImport
    is_old_server_lost: bool

    @property
    def names(self) -> ImporterNames:
        """The unit, file and job names of the importer, which is the daemon that copies the data."""
        return ImporterNames(self.layer)

    @property
    def members(self) -> tuple[Member, ...]:
        """The importer on each host."""
        return self.cluster.design.members_of(self.names.member)

    @property
    def jobs(self) -> tuple[str, ...]:
        """The names of the jobs that copy the database and the folders. A cutover waits for all of them."""
        spec, hosts = self.cluster.design.spec, self.layer.hosts
        folder_jobs = {
            self.names.folder_job(spec, folder, host) for folder in self.live_import.folders for host in hosts
        }
        database_jobs = (DATABASE_JOB,) if self.live_import.database else ()
        return (*database_jobs, *sorted(folder_jobs))


def cut_over(file: Path, app: str, deadline_s: float, without: Sequence[str], yes: bool) -> None:
    """Make the cluster take over from the old server, or continue doing so. Raises RunError, WireError."""
    if not (running_import := _open_import(file, app, without, yes)):
        return
    layer, address = running_import.layer.name, running_import.live_import.address
    with on_interrupt(CUTOVER_HINT):
        if not running_import.is_old_server_lost:
            confirm(f"Close the site on {address} for good, and let {layer} take over?", yes)
            # The copy has replaced the tables. No visitor is here yet, so new sessions are enough.
            renew_application_poolers(running_import.cluster, running_import.cluster.design.member_name_for(layer))
            pause_s = asyncio.run(_commit(running_import, deadline_s)).pause_s
            say(f"committed after a pause of {pause_s:.1f} s: {layer} takes the writes now")
        asyncio.run(_clean_up(running_import, is_committed=True))
    running_import.cluster.vault.record_import(layer)
    _remove_importer(running_import)
    if running_import.cluster.design.spec.of_kind("backup"):
        say("making sure that the backups have the new data. If this is interrupted, run holdfast backup run")
        cluster = open_cluster(file, without=sorted(running_import.cluster.excluded_hosts))
        if running_import.live_import.database:
            back_up_database(cluster, find_database(cluster.design, layer).layer)
        if running_import.live_import.folders:
            back_up_files(cluster, layer)
    _explain_lost_server(running_import)
    reopen_command = " ".join((*running_import.live_import.old_program, "reopen"))
    say(f"done: {layer} was imported. The old site stays closed; to go back, run on {address}: {reopen_command}")


def abort_import(file: Path, app: str, without: Sequence[str], yes: bool) -> None:
    """End a live import without a cutover, and undo its changes. Raises RunError, WireError."""
    if not (running_import := _open_import(file, app, without, yes)):
        return
    layer, address = running_import.layer.name, running_import.live_import.address
    say(f"after the abort, the cluster no longer forwards visitors to the old site: point DNS to {address} first")
    outcome = "keep the incomplete copy" if running_import.is_old_server_lost else "delete the copied data"
    confirm(f"Stop copying from {address}, and {outcome} in {layer}?", yes)
    with on_interrupt("run the same command to continue"):
        if not running_import.is_old_server_lost:
            asyncio.run(_request_abort(running_import))
        asyncio.run(_clean_up(running_import, is_committed=False))
    _remove_importer(running_import)
    _explain_lost_server(running_import)
    if running_import.is_old_server_lost:
        say("to use the copied data, remove `closed_until_import`; the latest writes or whole tables may be missing")
    say(f"done: {layer} no longer copies from {address}, and stays closed to visitors")


def _explain_lost_server(running_import: RunningImport) -> None:
    if running_import.is_old_server_lost:
        address, program = running_import.live_import.address, " ".join(running_import.live_import.old_program)
        say(f"if {address} returns, revoke the cluster's keys by running there: {program} remove")


def _open_import(file: Path, app: str, without: Sequence[str], yes: bool) -> RunningImport | None:
    """Return the running import. If it has ended, finish its final apply if necessary, and return None."""
    design = open_design(file)
    layer = design.spec.layers[resolve_application(file, design.spec, app)]
    live_import = design.spec.live_imports.get(layer.name)
    old_server_names = (live_import.address, live_import.ssh_name) if live_import else ()
    cluster = cluster_of(file, design, without=[host for host in without if host not in old_server_names])
    if live_import:
        is_old_server_lost = any(host in old_server_names for host in without)
        return RunningImport(cluster, layer, live_import, is_old_server_lost)
    plan = asyncio.run(cluster.plan())
    if plan.unfinished:
        apply_plan(cluster, plan, yes, diffs=False, command=COMMAND)
    elif layer.name not in design.spec.imported_layers:
        raise UsageError(f"{layer.name} has no live import: start one with holdfast app import --from HOST")
    say(f"the import of {layer.name} has ended")
    return None


def _remove_importer(running_import: RunningImport) -> None:
    cluster = with_live_import(running_import.cluster, running_import.layer, live_import=None)
    apply_plan(cluster, asyncio.run(cluster.plan()), yes=True, diffs=False, command=COMMAND)


async def _commit(running_import: RunningImport, deadline_s: float) -> Record:
    """Drive the cutover to its commit, and return the final record. Raises RunError if it fails, and WireError."""
    edges = running_import.cluster.design.spec.hosts_of("edge")
    async with open_old_server(running_import.cluster, running_import.live_import) as old_server:
        record = await old_server.read_record()
        if not record or record.state == cutover_state.PREPARING or record.is_aborting:
            raise RunError("the import is not running: repeat holdfast app import --from, or end it with --abort")
        record = await _await_end_of_pause(old_server, record)
        if record.state == cutover_state.FOLLOWING:
            record = await old_server.call(
                Record, "begin", jobs=running_import.jobs, edges=edges, pause_limit_s=deadline_s
            )
        if record.state == cutover_state.VERIFYING:
            record = await _await_verification(running_import, old_server, record)
        record = await _await_end_of_pause(old_server, record)
    if record.state != cutover_state.COMMITTED:
        await _run_on_importers(running_import, ("rm", "-f", armed_file(running_import.live_import)))
        hint = "the old site is in service, and copying continues. Run the same command to try again"
        raise RunError(f"the cutover was cancelled: {clean(record.failure)}\n{hint}")
    await _require_armed(running_import)
    return record


async def _require_armed(running_import: RunningImport) -> None:
    """Raise RunError unless the operator has allowed the commit that the old server reports."""
    live_import = running_import.live_import
    async with running_import.cluster.require_fleet() as fleet:
        for marker in (armed_file(live_import), opened_file(live_import)):
            if await _find_hosts_with_file(fleet, list(fleet.wires), marker):
                return
    raise RunError(
        "the old server reports a cutover that no reachable host was told to expect, so it may have been hacked. "
        f"To end the import, run holdfast app import --abort --without {live_import.address}"
    )


async def _run_on_importers(running_import: RunningImport, argv: Sequence[str]) -> None:
    """Run a command on each reachable host that has the importer. Raises RunError, WireError."""
    async with running_import.cluster.require_fleet() as fleet:
        hosts = [member.host for member in running_import.members if member.host in fleet.wires]
        await _run_on_hosts(fleet, hosts, argv)


async def _await_verification(running_import: RunningImport, old_server: OldServer, record: Record) -> Record:
    """Wait until every job has verified its copy, and then begin the pause. Return the updated record."""
    say("waiting until the copies are complete, and comparing their checksums")
    is_ready = asyncio.Event()
    observer = asyncio.create_task(_observe_cluster(running_import, is_ready))
    try:
        while record.state == cutover_state.VERIFYING:
            if observer.done():
                # The observer ends only by failing. This call raises its error.
                observer.result()
            may_pause = not record.missing_jobs and is_ready.is_set()
            if may_pause:
                # The observer's health checks would use processor time, and so lengthen the pause.
                observer.cancel()
                await _run_on_importers(running_import, (*_CREATE_MARKER, armed_file(running_import.live_import)))
                say("the checksums are equal; pausing the site")
            else:
                await old_server.call(Record, "watch", known=record, timeout_s=PROGRESS_INTERVAL_S)
            record = await old_server.call(Record, "proceed", may_pause=may_pause)
            if may_pause:
                break
    finally:
        observer.cancel()
    return record


async def _observe_cluster(running_import: RunningImport, is_ready: asyncio.Event) -> None:
    """Show what the jobs report, and keep ``is_ready`` set while all have copied and the application is healthy.

    This runs until it is cancelled. Raises RunError if a job has stalled, or the application stays unhealthy.
    """
    design, application = running_import.cluster.design, f"application {running_import.layer.name}"
    app_members = design.members_of(design.member_name_for(running_import.layer.name))
    last_working_at_s = dict.fromkeys((*running_import.jobs, application), time.monotonic())
    with Progress(sys.stderr) as progress:
        async with running_import.cluster.require_fleet() as fleet:
            while True:
                readings = await observe(design, fleet, frozenset((*running_import.members, *app_members)))
                importer_readings = [readings[member] for member in running_import.members]
                # An importer's facts map each of its jobs to that job's state.
                job_states = [fact for reading in importer_readings for fact in reading.facts.items()]
                working_names = {job for job, job_state in job_states if job_state != FAILING}
                is_app_healthy = any(readings[member].state is State.OK for member in app_members)
                # The jobs' votes are not enough, because the old server reports them.
                copied_jobs = {job for job, job_state in job_states if job_state not in (COPYING, FAILING)}
                is_ready.clear()
                if is_app_healthy and copied_jobs.issuperset(running_import.jobs):
                    is_ready.set()
                # The application may need the data to start, so it does not count as stalled while a job is copying.
                if is_app_healthy or any(job_state == COPYING for _, job_state in job_states):
                    working_names.add(application)
                for name in working_names & last_working_at_s.keys():
                    last_working_at_s[name] = time.monotonic()
                warnings = unique(reading.warning for reading in importer_readings if reading.warning)
                text = clean("; ".join(warnings))
                if stalled := [name for name, at_s in last_working_at_s.items() if time.monotonic() - at_s > STALL_S]:
                    raise RunError(f"{format_list(stalled)}: not ready for the cutover; see holdfast status\n{text}")
                progress.live(text)
                await asyncio.sleep(PROGRESS_INTERVAL_S)


async def _await_end_of_pause(old_server: OldServer, record: Record) -> Record:
    give_up_at_s = time.monotonic() + record.pause_limit_s + STALL_S
    while record.state in cutover_state.PAUSED_STATES:
        if time.monotonic() > give_up_at_s:
            raise RunError("the old site has not reopened: on the old server, see journalctl -u 'holdfast-cutover-*'")
        record = await old_server.call(Record, "watch", known=record, timeout_s=WATCH_TIMEOUT_S)
    return record


async def _request_abort(running_import: RunningImport) -> None:
    try:
        async with open_old_server(running_import.cluster, running_import.live_import) as old_server:
            record = await old_server.read_record()
            if record:
                record = await old_server.call(Record, "abort", LONG_TIMEOUT_S)
    except WireError as error:
        raise WireError(
            f"{error}\nIf the old server is lost for good, add --without {running_import.live_import.address}"
        ) from error
    if record and record.state == cutover_state.COMMITTED:
        await _require_armed(running_import)
        raise RunError("too late to abort, the cluster has taken over: finish with holdfast app import --cutover")


async def _clean_up(running_import: RunningImport, *, is_committed: bool) -> None:
    """End the copy jobs in the cluster, and then undo the changes on the old server."""
    cluster, names = running_import.cluster, running_import.names
    async with cluster.hold_lock(COMMAND) as fleet:
        if fleet.unreachable:
            hint = "run the same command when that host is back, or add --without if it is lost"
            raise UnreachableError("\n".join((*fleet.unreachable.values(), f"cannot clean up yet: {hint}")))
        await copies.check_up_to_date(fleet, cluster.vault.path.parent)
        # The importer is installed on the hosts that have its settings file, the last argument of its command.
        settings_file = names.command("")[-1]
        hosts = await _find_hosts_with_file(fleet, [member.host for member in running_import.members], settings_file)
        if is_committed:
            await _await_opening(running_import, fleet, hosts)
        await _run_on_hosts(fleet, hosts, ("systemctl", "stop", names.unit))
        if not is_committed and await _find_hosts_with_file(fleet, hosts, opened_file(running_import.live_import)):
            command = f"holdfast app import --cutover --without {running_import.live_import.address}"
            raise RunError(f"too late to abort, the cluster has taken over: finish with {command}")
        subcommand = "keep" if is_committed or running_import.is_old_server_lost else "discard"
        ended_jobs = await _run_on_hosts(fleet, hosts, names.command(subcommand))
        connected_hosts = {member.host for member in running_import.members if member.host in fleet.wires}
        is_installed_everywhere = connected_hosts.issubset(hosts)
        # Only the host of the database's leader ends the database job.
        if is_installed_everywhere and running_import.live_import.database and DATABASE_JOB not in ended_jobs:
            raise RunError("the database has no leader; run the same command when holdfast status shows one")
        if not running_import.is_old_server_lost:
            async with open_old_server(cluster, running_import.live_import) as old_server:
                await old_server.remove()
                late_files = (
                    await old_server.call(list[str], "list_late_files", LONG_TIMEOUT_S) if is_committed else []
                )
                if late_files:
                    count = counted(len(late_files), "file")
                    say(f"{count} changed on the old server too late to be copied: {format_list(late_files)}")


async def _await_opening(running_import: RunningImport, fleet: Fleet, hosts: list[str]) -> None:
    """Wait until all ``hosts`` have opened the application to visitors. Raises RunError."""
    # A host creates this file when it learns of the commit. It cannot if the old server is lost, or if the host was
    # not armed recently, so the file is created for it.
    marker = opened_file(running_import.live_import)
    if running_import.is_old_server_lost and not await _find_hosts_with_file(fleet, hosts, marker):
        raise RunError("no host saw the cutover commit, so the cluster's copy may be incomplete: use --abort")
    await _run_on_hosts(fleet, hosts, (*_CREATE_MARKER, marker))
    names = running_import.names
    await _run_on_hosts(
        fleet, hosts, ("timeout", f"{OPEN_TIMEOUT_S}", "sh", "-c", _AWAIT_OPEN_SCRIPT, names.unit, names.run_folder)
    )


async def _find_hosts_with_file(fleet: Fleet, hosts: Sequence[str], path: str) -> list[str]:
    """Return those of ``hosts`` that are connected and on which ``path`` exists."""
    wires = {host: fleet.wires[host] for host in hosts if host in fleet.wires}
    return [host for host, wire in wires.items() if (await wire.run(("test", "-e", path))).exit_code == 0]


async def _run_on_hosts(fleet: Fleet, hosts: Sequence[str], argv: Sequence[str]) -> list[str]:
    """Run a command on one host after the other, and return all lines of output. Raises RunError, WireError."""
    lines = []
    for host in hosts:
        output = await fleet.wires[host].run(argv, timeout_s=COMMAND_TIMEOUT_S)
        if output.exit_code:
            reason = output.stderr.strip().rpartition("\n")[2] or "the importer did not finish; see holdfast status"
            raise RunError(f"{host}: {reason}\nRun the same command to continue")
        lines += output.stdout.splitlines()
    return lines
