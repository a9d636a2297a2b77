"""What makes backups on a host, and hands over the log between them: units, and the tasks of operators."""

import json
from collections.abc import Iterable
from datetime import UTC, datetime
from functools import partial
from typing import Any

from holdfast.components.galera.names import (
    ARCHIVE_TIMER,
    ARCHIVE_UNIT,
    BACKUP_UNIT,
    COPY_SOCKET,
    PROOF_TIMER,
    PROOF_UNIT,
    SEED_PATH,
    SEED_UNIT,
    SEED_WANTED,
    SEEDED,
    USER,
    tool,
)
from holdfast.model.backup import Backup, Backups, Copy, Inventory
from holdfast.model.component import Context
from holdfast.model.parts import Effect, File, Part, Step, Unit
from holdfast.model.probes import Output
from holdfast.model.site_state import STANDBY
from holdfast.model.storage import backup_options
from holdfast.model.task import Task, until_done
from holdfast.model.templates import render
from holdfast.model.terms import StoreTerms

UNITS = "/etc/systemd/system"
DAYS = ("Mon", "Tue", "Wed", "Thu", "Fri", "Sat", "Sun")
# After the daily backup has begun.
PROVEN_LATER_H = 2
# All that a database can be: a day for each terabyte.
BACKUP_S = 7 * 86400.0


def store_of(context: Context) -> StoreTerms | None:
    """Return what keeps the backups of this host, if anything does."""
    return next((each.offer.terms for each in context.bound(StoreTerms)), None)


def archive_units(context: Context) -> Iterable[Part]:
    """Return the units that make backups, and try them."""
    for unit, verb in ((ARCHIVE_UNIT, "upkeep"), (BACKUP_UNIT, "due"), (PROOF_UNIT, "prove")):
        program = tool("copies" if verb == "prove" else "archive", verb)
        yield File(f"{UNITS}/{unit}", render(__package__, "archive.service.j2", program=program, verb=verb))
    # Each host has a night of its own.
    order = [peer.name for peer in context.peers]
    day = DAYS[order.index(context.host.name) * len(DAYS) // len(order) % len(DAYS)]
    hour, _, minute = backup_options(context.spec.of_kind("backup")[0]).schedule.partition(":")
    when = f"{day} {(int(hour) + PROVEN_LATER_H) % 24:02d}:{minute} UTC"
    for timer in (ARCHIVE_TIMER, PROOF_TIMER):
        text = render(__package__, "archive.timer.j2", when=when if timer == PROOF_TIMER else "")
        yield File(f"{UNITS}/{timer}", text, unit=timer, effect=Effect.RESTART)
        yield Unit(timer)


def seed_parts(context: Context) -> Iterable[Part]:
    """Return what gives a database without data those of its backups, and tells the operator so, once."""
    program = tool("seed", *((STANDBY,) if context.spec.sites else ()))
    yield File(f"{UNITS}/{SEED_UNIT}", render(__package__, "seed.service.j2", program=program))
    text = render(__package__, "seed.path.j2", wanted=SEED_WANTED)
    yield File(f"{UNITS}/{SEED_PATH}", text, unit=SEED_PATH, effect=Effect.RESTART)
    yield Unit(SEED_PATH)
    # Due from the first question on: a plan must not go stale because the data have arrived meanwhile.
    is_told = ("test", "!", "-e", SEEDED, "-a", "!", "-e", SEED_WANTED)
    yield Step("tell what the backups had", ("sh", "-c", '[ ! -e "$0" ] || { cat "$0"; rm "$0"; }', SEEDED), is_told)


def inventory(context: Context, thorough: bool) -> Inventory:
    """Ask a member what all places have."""
    read = partial(read_inventory, context.member.component)
    return Inventory(tool("archive", "list", *(("--try",) if thorough else ())), read, timeout_s=60.0)


def read_inventory(database: str, output: Output) -> tuple[Backups, ...]:
    """Read what each place has."""
    if output.exit_code:
        return ()
    return tuple(_backups(database, each) for each in json.loads(output.stdout))


def _backups(database: str, answer: dict[str, Any]) -> Backups:
    made = tuple(
        Backup(
            each["id"], "full", _time(each["begun"]), _time(each["ended"]), each["data_bytes"], each["stored_bytes"]
        )
        for each in answer["backups"]
    )
    return Backups(
        database,
        answer["place"],
        made,
        newest=_time(answer["newest"]) if made else None,
        gaps=tuple((_time(begin), _time(end)) for begin, end in answer["gaps"]),
        proven=_time(answer["proven"]) if answer["proven"] else None,
        problem=answer["problem"],
    )


def _time(seconds: float) -> datetime:
    return datetime.fromtimestamp(seconds, UTC)


# Tasks


def back_up(contexts: tuple[Context, ...], asked: datetime) -> tuple[Task, ...]:
    """Have one member make a backup into every place."""
    able = [context for context in contexts if store_of(context)]
    if not able:
        return ()
    one = able[-1]
    store = store_of(one)
    task = Task(
        one.member,
        tool("archive", "run"),
        what=f"backup of all data of {one.layer.name} to {' and '.join(store.places if store else ())}",
        why=f"{one.host.name} copies its own data while it serves; of what is there already nothing is kept twice",
        interrupts="",
        late=until_done(one.member, "newest_backup", asked),
        timeout_s=BACKUP_S,
        aside=True,
    )
    return (task,)


def prove(context: Context, asked: datetime) -> Task | None:
    """Restore a backup beside the database of this host, and read all of it."""
    if not store_of(context):
        return None
    return Task(
        context.member,
        tool("copies", "prove-now"),
        what=f"a backup is restored on {context.host.name} beside {context.layer.name}, read, and removed",
        why="only a backup that was restored is one; this host serves no writes",
        interrupts="",
        late=until_done(context.member, "proven", asked),
        timeout_s=BACKUP_S,
        aside=True,
    )


def give_back(
    context: Context, database: str, target: tuple[str, ...], part: tuple[str, ...], asked: datetime
) -> Task | None:
    """Bring a table or a database of an earlier moment back into the running one."""
    if database != context.member.component or not store_of(context):
        return None
    names = (*part, "") if len(part) == 1 else part
    return Task(
        context.member,
        tool("copies", "give", *target, *names),
        what=f"{'.'.join(filter(None, part))} comes back into the running {context.layer.name}",
        why="it is taken out of a copy that is restored beside the database, and removed; nothing is overwritten",
        interrupts="",
        late=until_done(context.member, "given", asked),
        timeout_s=BACKUP_S,
    )


def open_copy(context: Context, database: str, target: tuple[str, ...], asked: datetime) -> Copy | None:
    """Restore a copy beside the database of this host, and let it run for people."""
    if database != context.member.component or not store_of(context):
        return None
    task = Task(
        context.member,
        tool("copies", "open", *target),
        what=f"a copy of {context.layer.name} is restored on {context.host.name}, beside the database",
        why="nothing of it reaches production or its backups; it ends after a week, or when a new one is made",
        interrupts="",
        late=until_done(context.member, "opened", asked),
        timeout_s=BACKUP_S,
    )
    return Copy(task, ("runuser", "-u", USER, "--", "mariadb", f"--socket={COPY_SOCKET}"))
