"""Copy stored backups, logs and metrics to new hosts. Every step is idempotent.

A folder of such files is called a *history*, and a host that stores one is its *keeper*. A new keeper is first
*seeded* with a full copy, and later *catches up* with the files that the old keeper has received since.

*Maintenance* is an engine's own work on these files, such as expiring or compacting them. A move to a new keeper is
*reverted* if the operator applies the previous cluster file before the move has finished.

Files pass through the operator's connections, so no host needs a key or an open port for another host's data.
"""

import json
from collections.abc import AsyncIterable, AsyncIterator, Iterable, Iterator, Sequence
from contextlib import aclosing, asynccontextmanager
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import PurePosixPath
from typing import Unpack

from holdfast.common.event import Event
from holdfast.core import agent, remote_tasks
from holdfast.core.agent import Data, HelperError
from holdfast.core.apply.acting import act, act_on_hosts
from holdfast.core.context import RunContext
from holdfast.core.contract.hooks.history import History, Transfer
from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import User
from holdfast.core.contract.thresholds import DATA_TIMEOUT_S
from holdfast.core.design.layout import Layout, layout_of
from holdfast.core.errors import RunError
from holdfast.core.host_changes.transfer_plan import history_hosts, layer_of
from holdfast.core.lock import heartbeats
from holdfast.core.operation import backup_tasks
from holdfast.core.service.requests import TRANSFER, TransferOptions, TransferRequest
from holdfast.features.sites.switch import is_standby_site
from holdfast.ssh.connection import Wire, WireError

# Copying is repeated if files vanish meanwhile, up to this number of passes. Engines delete files only every few
# hours, so a few passes are enough.
MAX_PASSES = 5
# flock(1) holds the lock of a history for as long as this script runs. The script reads the operator's heartbeats
# from standard input, and exits a minute after the last one.
HOLD_LOCK_SCRIPT = "echo locked; while read -r -t 60; do :; done"
REPORT_EVERY_BYTES = 100_000_000
LOCK_WAIT_NOTE = "after any running backup or cleanup has ended"
GAP_NOTE = "This apply makes a new backup"
# Maps each file name to [size in bytes, modification time in ns].
Listing = dict[str, list[int]]


@dataclass(frozen=True, slots=True)
class HistoryStore:
    """A history on one host. Its methods raise RunError."""

    host: str
    wire: Wire
    history: History

    def request(self, step: str, **arguments: Unpack[TransferOptions]) -> TransferRequest:
        """Return a request for `core/service/transfer.py`."""
        return {"folder": self.history.folder, "user": self.history.user, "step": step, **arguments}

    async def ask(
        self, step: str, stdin: AsyncIterable[bytes] | None = None, **arguments: Unpack[TransferOptions]
    ) -> Data:
        """Run a step on the host and return its answer."""
        try:
            return await agent.ask(self.wire, TRANSFER, self.request(step, **arguments), stdin)
        except (HelperError, WireError) as error:
            raise RunError(f"{self.host}: {error}") from error

    async def list_files(self, patterns: Sequence[str]) -> Listing:
        """Return the files that match the glob patterns."""
        return dict((await self.ask("list", patterns=patterns))["files"])

    @asynccontextmanager
    async def locked(self) -> AsyncIterator[None]:
        """Hold the history's lock: wait until any maintenance has ended, and block further maintenance."""
        if not self.history.lock:
            yield
            return
        flock = ("runuser", "-u", self.history.user, "--", "flock", f"--timeout={DATA_TIMEOUT_S}", self.history.lock)
        try:
            async with aclosing(self.wire.lines((*flock, "bash", "-c", HOLD_LOCK_SCRIPT), heartbeats())) as lines:
                await anext(lines)
                yield
        except WireError as error:
            raise RunError(f"{self.history.lock} cannot be locked: {error}") from error


async def abandon_partial_copies(ctx: RunContext, start_layout: Layout, transfers: Sequence[Transfer]) -> None:
    """Discard the partial copies of new keepers whose source has died during seeding. Raises RunError."""
    final_layout = layout_of(ctx.design)
    for component, repositories in start_layout.archives.items():
        new_keepers = {transfer.target for transfer in transfers if transfer.component == component}
        hosts_with_history = new_keepers.union(repositories)
        reachable_keepers = ctx.fleet.wires.keys() & history_hosts(final_layout, component)
        for host in sorted(reachable_keepers - hosts_with_history):
            for _, history in list_histories(ctx, component, host):
                store = HistoryStore(host, ctx.fleet.wires[host], history)
                if moved_to := (await store.ask("abandon", patterns=history.files)).get("moved_to"):
                    ctx.report(f"{host} starts with an empty history. Its partial copy was moved to {moved_to}")


def report_dead_targets(ctx: RunContext, start_layout: Layout, transfers: Sequence[Transfer]) -> bool:
    """Report old keepers that lack backups for good: a move is reverted, and the new keeper has died.

    Returns whether there are any.
    """
    lacks_backups = False
    for transfer in start_layout.transfers:
        if transfer not in transfers and transfer.source in history_hosts(layout_of(ctx.design), transfer.component):
            for _, history in list_histories(ctx, transfer.component, transfer.source):
                lacks_backups |= _report_gap(ctx, history, transfer.source, dead_host=transfer.target)
    return lacks_backups


def _report_gap(ctx: RunContext, history: History, keeper: str, dead_host: str) -> bool:
    """Report that a keeper lacks the newest backups, if the history is one of backups; return whether it is."""
    if history.immutable_files:
        ctx.report(f"{history.folder} on {keeper} lacks the newest files from {dead_host}. {GAP_NOTE}")
    return bool(history.immutable_files)


async def has_lost_copy(ctx: RunContext, transfer: Transfer) -> bool:
    """Return whether the target has lost its copy since seeding, and can be seeded again. Raises RunError."""
    final_keepers = history_hosts(layout_of(ctx.design), transfer.component)
    if transfer.target not in final_keepers or transfer.source not in ctx.fleet.wires:
        return False
    hosts_with_files = {
        host
        for _, history in list_histories(ctx, transfer.component, transfer.target)
        for host in (transfer.source, transfer.target)
        if await HistoryStore(host, ctx.fleet.wires[host], history).list_files(history.files)
    }
    return hosts_with_files == {transfer.source}


async def seed(ctx: RunContext, transfers: Iterable[Transfer]) -> None:
    """Give new keepers a copy of the history, before their engines start. Raises RunError."""
    store_pairs = []
    for transfer in transfers:
        for member, history in list_histories(ctx, transfer.component, transfer.target):
            users = [part for part in ctx.design.parts[member] if isinstance(part, User)]
            await act_on_hosts(ctx, {member: users})
            source, target = (
                HistoryStore(host, ctx.fleet.wires[host], history) for host in (transfer.source, transfer.target)
            )
            if history.unit:
                await act(ctx, target.host, target.wire, {"stop": [history.unit]})
            ctx.report(f"copying {history.folder} from {source.host} to {target.host}")
            if moved_to := (await target.ask("begin", patterns=history.files))["moved_to"]:
                ctx.report(f"{target.host}: its old history was moved to {moved_to}; delete it to free space")
            # This first pass may take hours, so it does not take the lock, and backups continue meanwhile.
            if await mirror(ctx, source, target, history.files):
                store_pairs.append((source, target))
    for source, target in store_pairs:
        ctx.report(f"copying new files in {source.history.folder} on {source.host}, {LOCK_WAIT_NOTE}")
        async with source.locked():
            await _mirror_until_stable(ctx, source, target, source.history.files)


async def _mirror_until_stable(
    ctx: RunContext, source: HistoryStore, target: HistoryStore, removable: Sequence[str]
) -> None:
    """Repeat `mirror` until no file vanishes from the source during a pass.

    The engine may have moved the data of a vanished file into a new file, which that pass has not copied.
    """
    for _ in range(MAX_PASSES):
        files_before = await mirror(ctx, source, target, removable)
        files_after = await source.list_files(source.history.files)
        if files_before.keys() <= files_after.keys():
            return
    raise RunError(f"{source.host}: files in {source.history.folder} keep vanishing during the copy. Apply again")


async def mirror(ctx: RunContext, source: HistoryStore, target: HistoryStore, removable: Sequence[str]) -> Listing:
    """Give the target the source's files, and return the source's listing. Raises RunError.

    The target's other files are deleted if they match the patterns in ``removable``.
    """
    source_files = await source.list_files(source.history.files)
    target_files = await target.list_files(source.history.files)
    changed = {name: metadata for name, metadata in source_files.items() if target_files.get(name) != metadata}
    obsolete_names = sorted((await target.list_files(removable)).keys() - source_files.keys())
    await _copy(ctx, source, target, changed, obsolete_names)
    return source_files


async def catch_up(ctx: RunContext, transfers: Sequence[Transfer]) -> bool:
    """Copy to each new keeper the data that the old keeper has received since seeding. Raises RunError.

    If a move is reverted, the data is copied in the opposite direction. Data that cannot be copied as files is sent
    by the engine's own backfill command. Returns whether a keeper still lacks backups.
    """
    lacks_backups = False
    for transfer in transfers:
        final_keepers = history_hosts(layout_of(ctx.design), transfer.component)
        is_forward = transfer.target in final_keepers
        new_keepers = {other.target for other in transfers if other.component == transfer.component}
        donors = ctx.fleet.wires.keys() & set(final_keepers) - new_keepers - {transfer.source}
        keeper = transfer.target if is_forward else next(iter(final_keepers), "")
        for _, history in list_histories(ctx, transfer.component, keeper):
            target = HistoryStore(transfer.target, ctx.fleet.wires[transfer.target], history)
            await target.ask("end")
            if transfer.source not in ctx.fleet.wires:
                # The source is dead. No other old keeper can take its place, because each one encrypts its files with
                # keys of its own.
                if is_forward:
                    lacks_backups |= _report_gap(ctx, history, transfer.target, dead_host=transfer.source)
                if is_forward and history.backfill_argv and not donors:
                    sources = "that hosts can resend" + (", and that of its archive" if history.salvage_argv else "")
                    ctx.report(f"{transfer.component} on {target.host} has only the data {sources}")
                    if history.salvage_argv:
                        await _run_on(target, history.salvage_argv)
                continue
            source = HistoryStore(transfer.source, ctx.fleet.wires[transfer.source], history)
            old_store, new_store = (source, target) if is_forward else (target, source)
            lacks_backups |= await _add_new_files(ctx, old_store, new_store)
            if is_forward and history.live_files:
                await _replace_live_files(ctx, source, target)
            if is_forward and history.backfill_argv:
                ctx.report(f"{transfer.component} on {source.host} sends its history to {target.host}")
                await _backfill(ctx, source, target, donors)
    return lacks_backups


async def _add_new_files(ctx: RunContext, old_store: HistoryStore, new_store: HistoryStore) -> bool:
    """Copy the missing immutable files; return whether the old store has backups that cannot be copied."""
    history = old_store.history
    if not await old_store.list_files(history.immutable_files):
        return False
    ctx.report(f"{history.folder} on {new_store.host} catches up with {old_store.host}, {LOCK_WAIT_NOTE}")
    async with old_store.locked(), new_store.locked():
        skipped_folders = await copy_missing_files(ctx, old_store, new_store)
        old_backups = await old_store.list_files(history.unmergeable_files)
        new_backups = await new_store.list_files(history.unmergeable_files)
    for name in skipped_folders:
        ctx.report(f"{name} on {new_store.host} cannot catch up: encryption keys differ. {GAP_NOTE}")
    return bool(skipped_folders or old_backups.keys() - new_backups.keys())


async def _replace_live_files(ctx: RunContext, source: HistoryStore, target: HistoryStore) -> None:
    """Fill the time between seeding and the new server's start. The old server has run throughout, and still does."""
    history = source.history
    ctx.report(f"{history.folder} on {target.host} catches up with {source.host}")
    await _run_on(target, ("systemctl", "stop", history.unit))
    await _mirror_until_stable(ctx, source, target, history.live_files)
    await _run_on(target, ("systemctl", "start", history.unit))


async def _backfill(ctx: RunContext, source: HistoryStore, target: HistoryStore, donors: set[str]) -> None:
    try:
        async with target.locked():
            await _run_on(source, source.history.backfill_argv)
    except RunError:
        if not donors:
            raise
        ctx.report(f"{source.host} could not send its history; {target.host} will get it from {min(donors)}")


async def _run_on(store: HistoryStore, argv: Sequence[str]) -> None:
    result = await store.wire.run(argv, timeout_s=DATA_TIMEOUT_S)
    if result.exit_code:
        raise RunError(f"{store.host}: {result.stderr.strip()}")


async def take_backups(ctx: RunContext) -> None:
    """Make a full backup into every repository of a site, unless it is the standby. Raises RunError."""
    if await is_standby_site(ctx.design, ctx.fleet):
        return
    absent_hosts = frozenset(host.name for host in ctx.design.spec.hosts).difference(ctx.fleet.wires)
    for task in backup_tasks(ctx.design, datetime.now(UTC), absent_hosts):
        await remote_tasks.carry_out(ctx, task)


async def copy_missing_files(ctx: RunContext, source: HistoryStore, target: HistoryStore) -> tuple[str, ...]:
    """Copy missing immutable files to a target that is already in use. Raises RunError.

    Folders whose encryption keys differ between the two hosts are skipped, and their names returned.
    """
    history = source.history
    source_keys, target_keys = await source.list_files(history.keys), await target.list_files(history.keys)
    skipped_folders = tuple(
        f"{PurePosixPath(name).parent}/" for name in source_keys if target_keys.get(name) != source_keys[name]
    )
    source_files = await source.list_files(history.immutable_files)
    target_files = await target.list_files(history.immutable_files)
    missing = {
        name: metadata
        for name, metadata in source_files.items()
        if name not in target_files and not name.startswith(skipped_folders)
    }
    await _copy(ctx, source, target, missing, obsolete_names=())
    return skipped_folders


async def _copy(
    ctx: RunContext, source: HistoryStore, target: HistoryStore, listing: Listing, obsolete_names: Sequence[str]
) -> None:
    """Send the files in ``listing`` from source to target, and delete the ``obsolete_names`` on the target."""
    size_bytes = sum(size for size, _ in listing.values())
    failures: list[Exception] = []

    async def relay_events() -> AsyncIterator[bytes]:
        sent_bytes = reported_bytes = 0
        try:
            async for event in agent.events(source.wire, TRANSFER, source.request("send", names=[*listing])):
                if event["event"] != "answer":
                    yield json.dumps(event).encode() + b"\n"
                # Four characters of base64 encode three bytes.
                sent_bytes += len(event.get("data", "")) * 3 // 4
                if sent_bytes - reported_bytes >= REPORT_EVERY_BYTES:
                    reported_bytes = sent_bytes
                    message = f"{target.host} has {sent_bytes / 1e9:.1f} of {size_bytes / 1e9:.1f} GB"
                    ctx.on_event(Event(message, is_progress=True))
        except Exception as error:
            # If raised here, the error would be lost and the target would wait for more data.
            failures.append(error)

    try:
        if listing or obsolete_names:
            await target.ask("receive", relay_events(), remove=obsolete_names, size_bytes=size_bytes)
    finally:
        if failures:
            raise RunError(f"{source.host}: {failures[0]}") from failures[0]


def list_histories(ctx: RunContext, component: str, host: str) -> Iterator[tuple[Member, History]]:
    """Yield (member, history) for each history that the component's layer has on ``host``."""
    for member in ctx.design.members_on(host):
        context, membership = ctx.design.contexts[member], ctx.design.components[member.component].membership
        if context.layer.name == layer_of(ctx.design, component) and (history := membership.history(context)):
            yield member, history
