"""Keep a cache's keys at the site in charge: cache-tool site SETTINGS

The standby site's cache is *closed*: it has `STANDBY_KEY`, so routers use the other site's. After a switch:

1. The old site's primary closes, and reports that it is fenced and has the keys.
2. The new site's primary copies them, and opens. After `--lost` it opens without them.
3. The old site's primary saves its keys as `kept.py` does, and removes them.

That key is the only state. It is replicated, so a primary that is elected in the middle goes on.
"""

import sys
import time
from collections.abc import Iterable, Iterator
from enum import Enum

from holdfast.core.contract.hooks.site_state import Report, SiteView
from holdfast.host import sites
from holdfast.host.errors import HostError
from holdfast.host.waiting import FOREVER, polls

from .cache import Cache, read_cache
from .kept import STANDBY_KEY, dump_keys, save
from .protocol import BATCH_SIZE, Command, Connection, connect

POLL_S, RETRY_S = 0.2, 1.0
# The other site's routers need two checks, a second apart, to notice that a cache has closed.
NOTICE_S = 2.5
REPLICAS_TIMEOUT_MS = 2000


class Stage(Enum):
    """The value of `STANDBY_KEY`. An ``EMPTY`` cache may hold a part of an unfinished copy."""

    OPEN = None
    FULL = b"full"
    EMPTY = b"empty"


_STAY_CLOSED, _SELECT_FIRST = (b"SET", STANDBY_KEY, Stage.EMPTY.value), (b"SELECT", b"0")


def close(server: Connection) -> None:
    """Send the clients away."""
    server.write_beyond_limit([(b"SET", STANDBY_KEY, Stage.FULL.value)])
    time.sleep(NOTICE_S)
    server.ask(*((b"CLIENT", b"KILL", b"USER", user) for user in (b"app", b"default")))


def empty(server: Connection) -> None:
    """Remove all keys, and stay closed."""
    server.write_beyond_limit([(b"MULTI",), (b"FLUSHALL", b"ASYNC"), _STAY_CLOSED, (b"EXEC",)])


def stay_closed(commands: Iterable[Command]) -> Iterator[Command]:
    """Yield the commands of a copy, and set `STANDBY_KEY` again in each batch: a cache that fills up may evict it."""
    select: Command = _SELECT_FIRST
    for index, command in enumerate(commands):
        if index % (BATCH_SIZE // 2) == 0:
            yield from (_SELECT_FIRST, _STAY_CLOSED, select)
        select = command if command[0] == b"SELECT" else select
        yield command


def copy_keys(cache: Cache, server: Connection, address: str) -> None:
    """Replace this site's keys with those of the other site's primary at ``address``. Raises HostError, OSError."""
    with connect(cache, address) as source:
        change_count = source.info(b"persistence")["rdb_changes_since_last_save"]
        empty(server)
        server.write_beyond_limit(stay_closed(dump_keys(source)))
        if source.info(b"persistence")["rdb_changes_since_last_save"] != change_count:
            raise HostError(f"a client has written to {address} while its keys were copied")
    replica_count = int(server.info(b"replication")["connected_slaves"])
    server.ask(_SELECT_FIRST, (b"WAIT", b"%d" % replica_count, b"%d" % REPLICAS_TIMEOUT_MS))


def take_over(cache: Cache, server: Connection, stage: Stage, view: SiteView) -> None:
    """Open the cache of the site in charge, as soon as it can have the newest keys."""
    remote_servers = cache.settings.remote_servers
    if not view.term.lost:
        reports = _current_reports(cache, view)
        if not (source := next((host for host, report in reports.items() if report.fenced), "")):
            return
        if reports[source].details["has_keys"]:
            copy_keys(cache, server, remote_servers[source])
            print(f"copied the keys of {source} in term {view.term.number}")
    elif stage is Stage.EMPTY:
        empty(server)
    server.ask((b"DEL", STANDBY_KEY))


def stand_by(cache: Cache, server: Connection, stage: Stage, view: SiteView) -> None:
    """Close the standby site's cache, and empty it once the other site's is open."""
    if stage is Stage.OPEN:
        close(server)
    elif stage is Stage.FULL and _is_other_site_open(cache, view):
        if any(command[0] == b"RESTORE" for command in dump_keys(server)):
            print(f"saved the keys in {save(cache, f'site-term-{view.term.number}')}")
        server.ask(_SELECT_FIRST)
        empty(server)


def _current_reports(cache: Cache, view: SiteView) -> dict[str, Report]:
    reports = view.reports(cache.settings.layer, cache.settings.remote_servers)
    return {host: report for host, report in reports.items() if report.term == view.term.number}


def _is_other_site_open(cache: Cache, view: SiteView) -> bool:
    return any(report.accepts_writes for report in _current_reports(cache, view).values())


def can_write(server: Connection) -> bool:
    """Return whether a primary has the replicas and the disk for a write. Without them it could not even close."""
    has_replicas = server.info(b"replication").get("min_slaves_good_slaves") != "0"
    return has_replicas and server.info(b"persistence")["aof_last_write_status"] == "ok"


def read_server(server: Connection) -> tuple[bool, Stage]:
    """Return whether a server is the primary, and its stage."""
    (role, *_), value = server.ask((b"ROLE",), (b"GET", STANDBY_KEY))
    return role == b"master", Stage(value)


def reconcile(cache: Cache, server: Connection, view: SiteView) -> Report:
    """Take the next step if this host's server is the primary, and return its report. Raises HostError, OSError."""
    is_standby = view.term.site != cache.settings.site
    is_primary, stage = read_server(server)
    if is_primary and is_standby:
        stand_by(cache, server, stage, view)
    elif is_primary and view.in_charge and stage is not Stage.OPEN:
        take_over(cache, server, stage, view)
    is_primary, stage = read_server(server)
    return Report(
        term=view.term.number,
        accepts_writes=is_primary and stage is Stage.OPEN and can_write(server),
        fenced=is_primary and is_standby and stage is not Stage.OPEN,
        is_following=is_standby and stage is Stage.EMPTY and _is_other_site_open(cache, view),
        position=[],
        complete_until=0.0,
        details={"has_keys": stage is not Stage.EMPTY},
    )


def main(settings_path: str) -> None:
    """Reconcile this host's server until systemd stops this daemon. An error that repeats is logged only once."""
    logged_error = ""
    for _ in polls(FOREVER, RETRY_S):
        try:
            cache = read_cache(settings_path)
            with connect(cache, cache.settings.local_address) as server:
                for _ in polls(FOREVER, POLL_S):
                    # Hosts and passwords change without a restart.
                    cache = read_cache(settings_path)
                    sites.publish_report(cache.settings.layer, reconcile(cache, server, sites.read_view()))
                    logged_error = ""
        except (HostError, OSError) as error:
            if logged_error != str(error):
                print(error)
            logged_error = str(error)


if __name__ == "__main__":
    main(sys.argv[1])
