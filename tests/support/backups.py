"""Lists of backups for tests of retention and recovery."""

from dataclasses import replace

from holdfast.engines.backup.restic.service.repository import Snapshot
from holdfast.engines.backup.restic.service.retention import find_expired
from holdfast.engines.backup.schedule import DAY_S
from holdfast.engines.database.mariadb.service.catalog import CatalogEntry

NOW, KEEP_S = 1000 * DAY_S, 7 * DAY_S


def made(name: str, age_s: float, **more: object) -> Snapshot:
    return replace(Snapshot(name, "a", NOW - age_s, NOW - age_s, application="app"), **more)  # type: ignore[arg-type]


def gone(true: list[Snapshot], forged: list[Snapshot], *, is_store: bool = False) -> list[str]:
    arrived = {each.id: each.ended_at for each in true} | {each.id: NOW for each in forged}
    return find_expired([*true, *forged], arrived, NOW, KEEP_S, holds_databases=is_store)


def full(ended: float, after: int, history: str = "one", place: str = "b") -> CatalogEntry:
    return CatalogEntry(place, f"f{ended:.0f}", "all", "c", ended - 10, ended, 1, 1, True, history, after)


def log(after: int, upto: int, begun: float, host: str = "c", history: str = "one") -> CatalogEntry:
    name = f"binlog.{after}"
    return CatalogEntry("b", f"{host}{upto}", name, host, begun, begun, 1, 1, False, history, after, upto, begun - 5)
