"""Copying the history of backups, logs and metrics to new hosts; see `History`. Every act may be repeated.

Files pass through the operator's connections, so no host needs a key or an open port to another one's data.
"""

import json
from collections.abc import AsyncIterable, AsyncIterator, Iterable, Iterator, Sequence
from contextlib import aclosing, asynccontextmanager
from dataclasses import dataclass
from pathlib import PurePosixPath

from holdfast.design.layout import Layout, layout_of
from holdfast.design.transfers import keepers, layer_of
from holdfast.model.backup_schedule import DATA_TIMEOUT_S
from holdfast.model.event import Event
from holdfast.model.history import History, Transfer
from holdfast.model.member import Member
from holdfast.model.parts import User
from holdfast.runner import agent
from holdfast.runner.acting import act, act_on_hosts
from holdfast.runner.agent import AskError, Data
from holdfast.runner.context import RunContext
from holdfast.runner.errors import RunError
from holdfast.runner.lock import heartbeats
from holdfast.wire.base import Wire, WireError

# Files are compacted or expire every few hours, not during each of so many short passes.
PASSES = 5
# A lock ends a minute after the operator fell silent.
HOLD = "echo locked; while read -r -t 60; do :; done"
TELL_EVERY_BYTES = 100_000_000
AFTER_A_GAP = "Its backups may have a gap: run holdfast backup run after this apply"
# Size and time by name.
Listing = dict[str, list[int]]


@dataclass(frozen=True, slots=True)
class Store:
    """A history on one host. Its methods raise RunError."""

    host: str
    wire: Wire
    history: History

    def request(self, step: str, **more: object) -> Data:
        """Return a request for `onhost/transfer.py`."""
        return {"folder": self.history.folder, "user": self.history.user, "step": step, **more}

    async def ask(self, step: str, talk: AsyncIterable[bytes] | None = None, **more: object) -> Data:
        """Have the host do a step."""
        try:
            return await agent.ask(self.wire, "transfer", self.request(step, **more), talk)
        except (AskError, WireError) as error:
            raise RunError(f"{self.host}: {error}") from error

    async def listing(self, patterns: Sequence[str]) -> Listing:
        """Return the files that match."""
        return dict((await self.ask("list", patterns=patterns))["files"])

    @asynccontextmanager
    async def locked(self) -> AsyncIterator[None]:
        """Wait until its upkeep has ended, and let none begin."""
        if not self.history.lock:
            yield
            return
        lock = ("runuser", "-u", self.history.user, "--", "flock", f"--timeout={DATA_TIMEOUT_S}", self.history.lock)
        try:
            async with aclosing(self.wire.lines((*lock, "bash", "-c", HOLD), heartbeats())) as lines:
                await anext(lines)
                yield
        except WireError as error:
            raise RunError(f"{self.history.lock} cannot be locked: {error}") from error


async def abandon(ctx: RunContext, start: Layout, transfers: Sequence[Transfer]) -> None:
    """Let new keepers that have no source start empty: it may have died while it seeded them. Raises RunError."""
    end = layout_of(ctx.design)
    for component, places in start.archives.items():
        served = {*places, *(each.target for each in transfers if each.component == component)}
        for host in sorted(set(keepers(end, component)).intersection(ctx.fleet.wires) - served):
            for _, history in _histories(ctx, component, host):
                store = Store(host, ctx.fleet.wires[host], history)
                if aside := (await store.ask("abandon", patterns=history.files)).get("aside"):
                    ctx.say(f"{host} starts without history. The part that had arrived is now in {aside}")


def tell_dead_targets(ctx: RunContext, start: Layout, transfers: Sequence[Transfer]) -> None:
    """Warn of old keepers that cannot catch up when a move is taken back, because the new one has died."""
    for each in start.transfers:
        if each not in transfers and each.source in keepers(layout_of(ctx.design), each.component):
            for _, history in _histories(ctx, each.component, each.source):
                _tell_gap(ctx, history, each.source, dead=each.target)


def _tell_gap(ctx: RunContext, history: History, keeper: str, dead: str) -> None:
    if history.immutable:
        ctx.say(f"{history.folder} on {keeper} lacks what {dead} got last. {AFTER_A_GAP}")


async def is_lost(ctx: RunContext, transfer: Transfer) -> bool:
    """Tell whether a seeded host is empty again, as after a reinstall, and can be reseeded. Raises RunError."""
    kept = keepers(layout_of(ctx.design), transfer.component)
    if transfer.target not in kept or transfer.source not in ctx.fleet.wires:
        return False
    filled = {
        host
        for _, history in _histories(ctx, transfer.component, transfer.target)
        for host in (transfer.source, transfer.target)
        if await Store(host, ctx.fleet.wires[host], history).listing(history.files)
    }
    return filled == {transfer.source}


async def seed(ctx: RunContext, transfers: Iterable[Transfer]) -> None:
    """Give new hosts a copy of the history, before their engines start. Raises RunError."""
    pairs = []
    for each in transfers:
        for member, history in _histories(ctx, each.component, each.target):
            users = [part for part in ctx.design.parts[member] if isinstance(part, User)]
            await act_on_hosts(ctx, {each.target: [(member, [*users])]})
            source, target = (Store(host, ctx.fleet.wires[host], history) for host in (each.source, each.target))
            if history.unit:
                await act(ctx, target.host, target.wire, {"stop": [history.unit]})
            ctx.say(f"copying {history.folder} from {source.host} to {target.host}")
            if aside := (await target.ask("begin", patterns=history.files))["aside"]:
                ctx.say(f"{target.host}: what it kept in earlier times is now in {aside}; delete that to free room")
            # This may take hours, so backups go on meanwhile.
            if await mirror(ctx, source, target):
                pairs.append((source, target))
    # What cannot catch up later comes last.
    for source, target in sorted(pairs, key=lambda pair: not pair[0].history.immutable):
        ctx.say(f"copying what is new in {source.history.folder} on {source.host}, once its upkeep has ended")
        async with source.locked():
            await _settle(ctx, source, target)


async def _settle(ctx: RunContext, source: Store, target: Store) -> None:
    """Mirror until nothing was deleted meanwhile: its data may have gone into a file that was not listed."""
    for _ in range(PASSES):
        if (await mirror(ctx, source, target)).keys() <= (await source.listing(source.history.files)).keys():
            return
    raise RunError(f"{source.host}: files in {source.history.folder} vanish while they are copied. Apply again")


async def mirror(ctx: RunContext, source: Store, target: Store) -> Listing:
    """Make the files of the target those of the source, and return them. Raises RunError."""
    wanted, there = await source.listing(source.history.files), await target.listing(source.history.files)
    changed = {name: each for name, each in wanted.items() if there.get(name) != each}
    await _copy(ctx, source, target, changed, sorted(there.keys() - wanted.keys()))
    return wanted


async def catch_up(ctx: RunContext, transfers: Sequence[Transfer]) -> None:
    """Bring over what old hosts got after the seeding; the other way if a move is taken back. Raises RunError."""
    for each in transfers:
        kept = keepers(layout_of(ctx.design), each.component)
        forward = each.target in kept
        twins = set(kept) - {each.source, *(other.target for other in transfers if other.component == each.component)}
        for _, history in _histories(ctx, each.component, each.target if forward else next(iter(kept), "")):
            target = Store(each.target, ctx.fleet.wires[each.target], history)
            await target.ask("end")
            if each.source not in ctx.fleet.wires:
                # Another old keeper cannot help: its files are encrypted with other keys.
                if forward:
                    _tell_gap(ctx, history, each.target, dead=each.source)
                if forward and history.backfill and twins.isdisjoint(ctx.fleet.wires):
                    ctx.say(f"{each.component} on {each.target} has only what the hosts can send again")
                continue
            source = Store(each.source, ctx.fleet.wires[each.source], history)
            old, new = (source, target) if forward else (target, source)
            if await old.listing(history.immutable):
                ctx.say(f"{history.folder} on {new.host} catches up with {old.host}, once their upkeep has ended")
                async with old.locked(), new.locked():
                    for name in await add_missing(ctx, old, new):
                        ctx.say(f"{name} on {new.host} has other keys and cannot catch up. {AFTER_A_GAP}")
            if forward and history.backfill:
                ctx.say(f"{each.component} on {old.host} sends its history to {new.host}")
                async with new.locked():
                    done = await old.wire.run(history.backfill, timeout_s=DATA_TIMEOUT_S)
                if done.exit_code and twins.isdisjoint(ctx.fleet.wires):
                    raise RunError(f"{old.host}: {done.stderr.strip()}")
                if done.exit_code:
                    ctx.say(f"{old.host} could not send it; {new.host} will get it from {', '.join(sorted(twins))}")


async def add_missing(ctx: RunContext, source: Store, target: Store) -> tuple[str, ...]:
    """Give a target in use the immutable files that it lacks; return the folders with other keys. Raises RunError."""
    history = source.history
    theirs, own = await source.listing(history.keys), await target.listing(history.keys)
    foreign = tuple(f"{PurePosixPath(name).parent}/" for name in theirs if own.get(name) != theirs[name])
    wanted, there = await source.listing(history.immutable), await target.listing(history.immutable)
    missing = {name: each for name, each in wanted.items() if name not in there and not name.startswith(foreign)}
    await _copy(ctx, source, target, missing, ())
    return foreign


async def _copy(ctx: RunContext, source: Store, target: Store, wanted: Listing, remove: Sequence[str]) -> None:
    size_bytes, failures = sum(size for size, _ in wanted.values()), list[Exception]()

    async def relayed() -> AsyncIterator[bytes]:
        sent_bytes = told_bytes = 0
        try:
            async for event in agent.events(source.wire, "transfer", source.request("send", names=[*wanted])):
                if event["event"] != "answer":
                    yield json.dumps(event).encode() + b"\n"
                sent_bytes += len(event.get("data", "")) * 3 // 4
                if sent_bytes - told_bytes >= TELL_EVERY_BYTES:
                    told_bytes = sent_bytes
                    words = f"{target.host} has {sent_bytes / 1e9:.1f} of {size_bytes / 1e9:.1f} GB"
                    ctx.tell(Event(words, waiting=True))
        except Exception as error:
            # Raised here it would be lost, and the target would wait for more.
            failures.append(error)

    try:
        if wanted or remove:
            await target.ask("receive", relayed(), remove=remove, size_bytes=size_bytes)
    finally:
        if failures:
            raise RunError(f"{source.host}: {failures[0]}") from failures[0]


def _histories(ctx: RunContext, component: str, host: str) -> Iterator[tuple[Member, History]]:
    """Yield what a host keeps for the layer of a component."""
    for member in ctx.design.on(host):
        context, membership = ctx.design.contexts[member], ctx.design.components[member.component].membership
        if context.layer.name == layer_of(ctx.design, component) and (history := membership.history(context)):
            yield member, history
