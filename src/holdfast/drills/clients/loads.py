"""All loads of a drill together: one start, one stop, one clock."""

import asyncio
import gc
import re
import time
from collections.abc import Mapping
from pathlib import Path

from holdfast.design.design import Design
from holdfast.drills.clients import bank, ledger, register
from holdfast.drills.clients.bank import Bank
from holdfast.drills.clients.base import Clock, CustomerPace, Load, LoadError, LoadPace
from holdfast.drills.clients.cache import CacheConnector, CacheLoad
from holdfast.drills.clients.customers import CustomerLoad
from holdfast.drills.clients.endpoints import Application, Tunnels, cache_endpoints, sql_endpoints
from holdfast.drills.clients.files import FileLoad
from holdfast.drills.clients.ledger import Ledger
from holdfast.drills.clients.register import Registers
from holdfast.drills.clients.sql import SqlConnector, set_up, tear_down
from holdfast.drills.faults.targets import offering
from holdfast.drills.history import History, of_application
from holdfast.drills.record import PathNumbers
from holdfast.drills.statistics import path_numbers
from holdfast.model.folders import mounted
from holdfast.model.terms import SharedFolderTerms
from holdfast.runner.fleet import Connect
from holdfast.wire.http import Doors


class Loads:
    """Clients of every layer that a design has, from `start` to `stop`; look at what they saw at any time.

    Afterwards, when the cluster is whole again: `read_back`, then the histories, then `clear`; and `close` in any
    case. A layer that the design lacks has no load (None).
    """

    def __init__(
        self,
        design: Design,
        values: Mapping[str, str],
        connect: Connect,
        applications: tuple[Application, ...],
        ca: Path,
        run: str,
        clock: Clock = time.monotonic,
        *,
        shop_only: bool = False,
        ledgers_only: bool = False,
        changes_files: bool = False,
    ) -> None:
        """Make the loads that fit a design.

        ``values``: the vault's. ``connect``: opens a wire to a host; the loads make connections of their own.
        ``applications``: those that customers visit. ``ca``: the file with the CA's certificate. ``run``: a short
        name of this drill, of letters, digits and ``-``. ``shop_only``: only customers come, nobody speaks SQL or to
        the cache. ``ledgers_only``: no registers and no bank, whose rules allow no loss at all.
        ``changes_files``: the shared folder has a client, too. Raises ValueError for a name that is not so.
        """
        if not re.fullmatch(r"[A-Za-z0-9-]{1,40}", run):
            raise ValueError(f"{run!r} cannot name a run: it becomes part of keys; use letters, digits and -")
        pace = LoadPace(CustomerPace(reads_per_s=design.spec.drills_pages_per_s))
        self._tunnels, self._clock = Tunnels(connect), clock
        sql = None if shop_only else sql_endpoints(design)
        # Two sites have two caches that know nothing of each other.
        cache = None if shop_only or len(design.spec.by_site) > 1 else cache_endpoints(design)
        timeout_s = pace.connect_timeout_s
        to_sql = SqlConnector(sql, self._tunnels, ca, values[sql.secret], timeout_s) if sql else None
        to_cache = CacheConnector(cache, self._tunnels, ca, values[cache.secret], timeout_s) if cache else None
        self._doors = [door for each in applications for door in (each.door, *each.others)]
        self.customers = {
            each.name if len(applications) > 1 else "": CustomerLoad(
                Doors((each.door, *each.others)), pace, run, clock, each.page
            )
            for each in applications
        }
        self.ledger = Ledger(to_sql, pace, run, clock) if to_sql else None
        self.registers = Registers(to_sql, pace, run, clock) if to_sql and not ledgers_only else None
        self.bank = Bank(to_sql, pace, run, clock) if to_sql and not ledgers_only else None
        self.cache = CacheLoad(to_cache, pace, run, clock) if to_cache else None
        self.files = _file_load(design, self._tunnels, pace, clock) if changes_files else None
        self._to_sql = to_sql
        self.begun_s = self.ended_s = 0.0

    @property
    def all(self) -> tuple[Load, ...]:
        """Every load there is."""
        return tuple(each for _, each in self._named)

    @property
    def _named(self) -> tuple[tuple[str, Load], ...]:
        """Every load with the application that it visits, "" for the only one and for loads that visit none."""
        data: tuple[Load | None, ...] = (self.ledger, self.registers, self.bank, self.cache, self.files)
        return (*self.customers.items(), *(("", each) for each in data if each is not None))

    async def start(self) -> None:
        """Make what the loads need, open all sessions, then begin all at once.

        Raises LoadError when the cluster is not fit for it.
        """
        if self._to_sql:
            await set_up(self._to_sql, (*ledger.TABLES, *register.TABLES, *bank.TABLES))
        if self.cache:
            await self.cache.clear()
        await asyncio.gather(*(each.fill() for each in self.all))
        # What is loaded by now stays: to look through it again takes 50 ms, in which no client is heard.
        gc.freeze()
        self.begun_s = self._clock()
        for each in self.all:
            await each.start(self.begun_s)

    async def stop(self) -> None:
        """Begin nothing more, wait for those inside. Raises what went wrong in the clients themselves."""
        self.ended_s = self._clock()
        done = await asyncio.gather(*(each.stop() for each in self.all), return_exceptions=True)
        for error in done:
            if isinstance(error, BaseException):
                raise error

    async def read_back(self) -> Mapping[str, str]:
        """Read what is there in the end, on every member; return what could not be read, and why.

        To be called when the cluster is healed. Replicas are given time to replay.
        """
        errors = await asyncio.gather(*(each.read_back() for each in self.all), return_exceptions=True)
        missing: dict[str, str] = {}
        for (application, each), error in zip(self._named, errors, strict=True):
            missing |= {of_application(what, application): why for what, why in each.missing.items()}
            if isinstance(error, LoadError):
                missing[type(each).__name__.lower()] = str(error)
            elif isinstance(error, BaseException):
                raise error
        return missing

    async def clear(self) -> None:
        """Remove all that the loads made in the cluster. Raises LoadError."""
        if self._to_sql:
            await tear_down(self._to_sql)
        if self.cache:
            await self.cache.clear()
        if self.files:
            await self.files.clear()

    async def close(self) -> None:
        """End all sessions and connections; safe to call again."""
        await asyncio.gather(*(each.close() for each in self.all), return_exceptions=True)
        await asyncio.gather(self._tunnels.close(), *(door.close() for door in self._doors))

    @property
    def histories(self) -> Mapping[str, History]:
        """All requests that have ended, by the name of their path (``write order``, ``sql write``, …)."""
        return {
            of_application(path, application): history
            for application, each in self._named
            for path, history in each.histories.items()
        }

    @property
    def present(self) -> Mapping[str, frozenset[str] | None]:
        """Path of writes → keys that were read back in the end; None: they could not be read."""
        return {
            of_application(path, application): keys
            for application, each in self._named
            for path, keys in each.present.items()
        }

    def numbers(self, first_fault_s: float | None) -> tuple[PathNumbers, ...]:
        """Return every path in numbers, up to now or to the stop."""
        end_s = self.ended_s or self._clock()
        present = self.present
        return tuple(
            path_numbers(path, history, self.begun_s, end_s, first_fault_s, present.get(path))
            for path, history in self.histories.items()
        )


def _file_load(design: Design, tunnels: Tunnels, pace: LoadPace, clock: Clock) -> FileLoad | None:
    """Return a client of the design's first shared folder, or None if it has none."""
    members = offering(design, SharedFolderTerms.kind)
    if not members:
        return None
    hosts = tuple(member.host for member in members if member.component == members[0].component)
    return FileLoad(tunnels, mounted(design.contexts[members[0]].layer.name), hosts, pace, clock)
