"""Routine maintenance of a member, run by the timer postgres-upkeep: postgres-tool maintenance FACTS INDEX

FACTS is the file with this member's settings. INDEX is its index in the list of members. The program:

1. Sets the parameters that depend on this host's memory and free disk space (`sizing.py`).
2. Switches strict synchronous mode off again, if an interrupted restore has left it on.
3. Rebuilds a replica that can no longer follow the leader.
4. Records which installed extensions have no package on this host, for `holdfast status`.
5. Switches over to a healthy replica if this member leads and its data is corrupt.
6. Records which ID columns are closest to running out of values (`keys.py`).
7. Creates the view of statements' totals in the database `postgres`, where no application's dump includes it.
8. Advances the sequences after a failover, if that was interrupted (`margins.py`).
"""

import json
import shutil
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from holdfast.host import files, memory
from holdfast.host.errors import HostError

from .dcs import Dcs
from .dynamic_config import MARGINS_DUE_KEY
from .extensions import list_unavailable_extensions
from .facts import MemberFacts, read_facts
from .keys import report_keys
from .margins import advance_if_due
from .patroni_api import PatroniApi, describe_error, is_corrupt, is_leading_or_streaming, list_members
from .rebuild import is_rebuild_candidate, rebuild_if_stuck
from .sessions import member_sql, run
from .sizing import memory_parameters_mb, slot_limit_mb, temp_limit_mb, wal_size_mb
from .switchover import choose_candidate

# A member delays its rebuild by its index times STAGGER_S. That gives it time to notice that another member is
# already being rebuilt, so only one member is rebuilt at a time.
STAGGER_S = 4.0
TIMEOUT_S = 30.0
# A restore that is still running switches strict mode off by itself within this time.
STRICT_MODE_TIMEOUT_S = 120.0
# A commit that a failover loses is made again by the next leader, so it need not wait for a replica.
STATEMENTS_VIEW_SQL = (
    "SET synchronous_commit = local; CREATE EXTENSION IF NOT EXISTS pg_stat_statements SCHEMA public;"
)


def main(facts_path: str, member_index: str) -> None:
    """Check the member once, and perform the maintenance that it needs."""
    facts = read_facts(facts_path)
    with log_and_continue():
        api = PatroniApi(facts.url, facts.tls)
        status, strict_marker = api.try_get("/patroni"), Path(facts.strict_marker)
        if status.get("state") == "running":
            with log_and_continue():
                set_limits(facts)
            # A restore creates this marker file when it switches strict mode on.
            if strict_marker.exists() and time.time() - strict_marker.stat().st_mtime > STRICT_MODE_TIMEOUT_S:
                with log_and_continue():
                    leave_strict_mode(facts, api)
                    print("synchronous_mode_strict was reset to its value from before the restore")
        if MARGINS_DUE_KEY in status.get("xlog", {}) and status.get("role") == "primary":
            with log_and_continue():
                advance_if_due(facts, Dcs(facts))
        if status.get("role") == "primary" and facts.corrupt_marker.exists():
            switch_to_healthy_replica(facts, api)
        elif is_leading_or_streaming(status):
            facts.rebuild_reason_file.unlink(missing_ok=True)
            # Extensions are checked only on a healthy member: opening every database could delay a rebuild.
            report = {"unavailable": list_unavailable_extensions(facts)}
            files.replace(Path(facts.maintenance_dir, "extensions"), json.dumps(report) + "\n")
            if status.get("role") == "primary":
                with log_and_continue():
                    member_sql(facts, STATEMENTS_VIEW_SQL, TIMEOUT_S)
            report_keys(facts)
        elif is_rebuild_candidate(facts, status):
            rebuild_if_stuck(facts, api, float(member_index) * STAGGER_S)


@contextmanager
def log_and_continue() -> Iterator[None]:
    """Print the error of a ``with`` block, and continue.

    Errors are expected during a failover, and must not mark the systemd unit as failed. The next run tries again.
    """
    try:
        yield
    except (HostError, OSError, ValueError) as error:
        print(describe_error(error))


def set_limits(facts: MemberFacts) -> None:
    """Update the limits that depend on this member's disk and memory, where necessary. Raises HostError, OSError."""
    wal_dir = Path(facts.data, "pg_wal")
    free_bytes, wal_bytes = shutil.disk_usage(wal_dir).free, sum(path.stat().st_size for path in wal_dir.iterdir())
    limits_mb = {
        "max_slot_wal_keep_size": slot_limit_mb(wal_bytes, free_bytes),
        "temp_file_limit": temp_limit_mb(free_bytes),
        "max_wal_size": wal_size_mb(wal_bytes, free_bytes),
        **memory_parameters_mb(memory.read_share_mb(facts.layer), memory.read_total_mb(), facts.max_connections),
    }
    lines = Path(facts.data, "postgresql.auto.conf").read_text().splitlines()
    for name in facts.sized_parameters:
        if (line := f"{name} = '{limits_mb[name]}MB'") not in lines:
            member_sql(facts, f"ALTER SYSTEM SET {line}; SELECT pg_reload_conf();", TIMEOUT_S)
            print(f"ALTER SYSTEM SET {line}")


def leave_strict_mode(facts: MemberFacts, api: PatroniApi) -> None:
    """Reset ``synchronous_mode_strict`` to the value that a restore saved in a file. Raises HostError, OSError."""
    # Read the file as the owner of its folder, not as root: the owner could have replaced it with a link to any file.
    # A power cut may have left the file empty.
    if previous_json := run("cat", facts.strict_marker, timeout_s=TIMEOUT_S).stdout_or_raise():
        api.request("/config", "PATCH", json.loads(previous_json))
    files.remove(Path(facts.strict_marker))


def switch_to_healthy_replica(facts: MemberFacts, api: PatroniApi) -> None:
    """Switch over to a healthy replica, unless there is none or failover is paused. Raises HostError, OSError."""
    has_successor = any(member["state"] == "streaming" and not is_corrupt(member) for member in list_members(api))
    if has_successor and not api.request("/config").get("pause"):
        print("this leader's data is corrupt: switching over")
        request = {"leader": facts.name, "candidate": choose_candidate(api, facts.name)}
        print(api.request("/switchover", "POST", request, timeout=TIMEOUT_S))


if __name__ == "__main__":
    main(*sys.argv[1:])
