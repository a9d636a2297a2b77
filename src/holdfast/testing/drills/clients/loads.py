"""Start and stop all loads of a drill together, on one clock. A load is one kind of simulated client."""

import asyncio
import gc
import re
import time
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path

from holdfast.clients.http import FailoverHttpClient, HttpClient
from holdfast.config.options.folders import mount_point
from holdfast.core.contract.kinds import SharedFolderTerms
from holdfast.core.design.design import Design
from holdfast.core.fleet import Connect
from holdfast.testing.drills.clients import bank, register, writes
from holdfast.testing.drills.clients.bank import Bank
from holdfast.testing.drills.clients.base import Clock, CustomerPace, Load, LoadError, LoadPace
from holdfast.testing.drills.clients.cache import CacheConnector, CacheLoad
from holdfast.testing.drills.clients.customers import CustomerLoad
from holdfast.testing.drills.clients.endpoints import Application, cache_endpoints, sql_endpoints
from holdfast.testing.drills.clients.files import FileLoad
from holdfast.testing.drills.clients.register import Registers
from holdfast.testing.drills.clients.sql import SqlConnector, create_tables, drop_tables
from holdfast.testing.drills.clients.writes import Ledger
from holdfast.testing.drills.connections import HostConnections
from holdfast.testing.drills.faults.targets import members_offering
from holdfast.testing.drills.history import History, qualify_path
from holdfast.testing.drills.record import PathStatistics
from holdfast.testing.drills.statistics import path_statistics


class Loads:
    """The clients for all layers of a design. They run from `start` to `stop`; histories are readable at any time.

    Requests are grouped by their type (`Request.path`), such as ``sql write``.

    When the cluster has recovered, call `read_back`, read the histories, and call `clear`. Always call `close`. The
    attributes ``ledger``, ``registers``, ``bank``, ``cache`` and ``files`` are None if that load does not run.
    """

    def __init__(
        self,
        design: Design,
        secrets: Mapping[str, str],
        connect: Connect,
        applications: tuple[Application, ...],
        ca: Path,
        run_name: str,
        clock: Clock = time.monotonic,
        *,
        shop_only: bool = False,
        ledgers_only: bool = False,
        changes_files: bool = False,
        orders_per_s: float | None = None,
    ) -> None:
        """Create the loads for a design. Raises ValueError if ``run_name`` is not valid.

        - ``secrets``: the vault's passwords, by name.
        - ``connect``: opens a connection to a host.
        - ``applications``: the applications that customers visit.
        - ``ca``: the CA's certificate file.
        - ``run_name``: a short name for this drill, of letters, digits and ``-``.
        - ``shop_only``: run only the applications' customers, and no SQL or cache clients.
        - ``ledgers_only``: of the SQL loads, run only the ledger, which inserts unique keys. Use this if writes may
          be lost, because the checks of the register and bank loads do not tolerate that.
        - ``changes_files``: add a client of the shared folder.
        - ``orders_per_s``: replaces the usual rate of the customers' orders.
        """
        if not re.fullmatch(r"[A-Za-z0-9-]{1,40}", run_name):
            raise ValueError(f"{run_name!r} is not a valid run name: use 1 to 40 letters, digits and hyphens")
        customer_pace = CustomerPace(reads_per_s=design.spec.drills_pages_per_s)
        pace = LoadPace(replace(customer_pace, writes_per_s=orders_per_s or customer_pace.writes_per_s))
        self._connections, self._clock = HostConnections(connect), clock
        self._http_clients: list[HttpClient] = []
        self.customers: dict[str, CustomerLoad] = {}
        for application in applications:
            name = application.name if len(applications) > 1 else ""
            client = FailoverHttpClient((application.client, *application.fallbacks))
            self._http_clients += client.clients
            self.customers[name] = CustomerLoad(client, pace, run_name, clock, application.page)
        self._sql_connector: SqlConnector | None = None
        self.ledger: Ledger | None = None
        self.registers: Registers | None = None
        self.bank: Bank | None = None
        self.cache: CacheLoad | None = None
        if not shop_only and (sql := sql_endpoints(design)):
            self._sql_connector = SqlConnector(sql, self._connections, ca, secrets[sql.secret_name])
            self.ledger = Ledger(self._sql_connector, pace, run_name, clock)
            if not ledgers_only:
                self.registers = Registers(self._sql_connector, pace, run_name, clock)
                self.bank = Bank(self._sql_connector, pace, run_name, clock)
        # With two sites the cache is not tested, because a lost site takes all keys with it.
        if not shop_only and len(design.spec.by_site) == 1 and (cache := cache_endpoints(design)):
            cache_connector = CacheConnector(cache, self._connections, ca, secrets[cache.secret_name])
            self.cache = CacheLoad(cache_connector, pace, run_name, clock)
        self.files = _make_file_load(design, self._connections, pace, clock) if changes_files else None
        self.begun_s = self.ended_s = 0.0

    @property
    def active_loads(self) -> tuple[Load, ...]:
        """The loads that run in this drill."""
        return tuple(load for _, load in self._named_loads)

    @property
    def _named_loads(self) -> tuple[tuple[str, Load], ...]:
        """Pairs of an application's name and a load.

        The name is "" if the cluster has only one application, or if the load is not a `CustomerLoad`.
        """
        data_loads: tuple[Load | None, ...] = (self.ledger, self.registers, self.bank, self.cache, self.files)
        unnamed_loads = [("", load) for load in data_loads if load is not None]
        return (*self.customers.items(), *unnamed_loads)

    async def start(self) -> None:
        """Create the tables, open all sessions, then start all loads together.

        Raises LoadError if the cluster is not ready for them.
        """
        if self._sql_connector:
            await create_tables(self._sql_connector, (*writes.TABLES, *register.TABLES, *bank.TABLES))
        if self.cache:
            await self.cache.clear()
        await asyncio.gather(*(load.prepare() for load in self.active_loads))
        # Exempt the existing objects from garbage collection; scanning them would pause all clients for 50 ms.
        gc.freeze()
        self.begun_s = self._clock()
        for load in self.active_loads:
            await load.start(self.begun_s)

    async def stop(self) -> None:
        """Stop issuing requests and wait for running ones. Re-raises unexpected exceptions of the clients."""
        self.ended_s = self._clock()
        results = await asyncio.gather(*(load.stop() for load in self.active_loads), return_exceptions=True)
        for error in results:
            if isinstance(error, BaseException):
                raise error

    async def read_back(self) -> Mapping[str, str]:
        """Read the final data of all loads. Return an error message for each server or load that could not be read.

        Call this after the cluster has recovered. Replicas are given time to catch up with the leader.
        """
        errors = await asyncio.gather(*(load.read_back() for load in self.active_loads), return_exceptions=True)
        read_errors: dict[str, str] = {}
        for (application, load), error in zip(self._named_loads, errors, strict=True):
            read_errors |= {qualify_path(source, application): reason for source, reason in load.read_errors.items()}
            if isinstance(error, LoadError):
                read_errors[type(load).__name__.lower()] = str(error)
            elif isinstance(error, BaseException):
                raise error
        return read_errors

    async def clear(self) -> None:
        """Remove all data that the loads created in the cluster. Raises LoadError."""
        if self._sql_connector:
            await drop_tables(self._sql_connector)
        if self.cache:
            await self.cache.clear()
        if self.files:
            await self.files.clear()

    async def close(self) -> None:
        """End all sessions and connections; safe to call again."""
        await asyncio.gather(*(load.close() for load in self.active_loads), return_exceptions=True)
        await asyncio.gather(self._connections.close(), *(client.close() for client in self._http_clients))

    @property
    def histories(self) -> Mapping[str, History]:
        """All requests that have ended, by request type (``write order``, ``sql write``, …)."""
        return {
            qualify_path(request_type, application): history
            for application, load in self._named_loads
            for request_type, history in load.histories.items()
        }

    @property
    def final_keys(self) -> Mapping[str, frozenset[str] | None]:
        """The keys read back in the end, for each type of write request; None if they could not be read."""
        return {
            qualify_path(request_type, application): keys
            for application, load in self._named_loads
            for request_type, keys in load.final_keys.items()
        }

    def statistics(self, first_fault_s: float | None) -> tuple[PathStatistics, ...]:
        """Return the statistics of each request type, until the loads stopped or, if they still run, until now."""
        end_s = self.ended_s or self._clock()
        final_keys = self.final_keys
        return tuple(
            path_statistics(request_type, history, self.begun_s, end_s, first_fault_s, final_keys.get(request_type))
            for request_type, history in self.histories.items()
        )


def _make_file_load(design: Design, connections: HostConnections, pace: LoadPace, clock: Clock) -> FileLoad | None:
    """Return a client of the design's first shared folder, or None if it has none."""
    members = members_offering(design, SharedFolderTerms.kind)
    if not members:
        return None
    first_member = members[0]
    hosts = tuple(member.host for member in members if member.component == first_member.component)
    mount = mount_point(design.contexts[first_member].layer.name)
    return FileLoad(connections, mount, hosts, pace, clock)
