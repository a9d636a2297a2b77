"""Routine care of a member, run by the timer postgres-upkeep: postgres-tool maintenance FACTS TURN measured|given

1. Limits the WAL that replication slots may keep, by the room on this disk (``measured``), unless the cluster file
   sets the limit (``given``).
2. Switches strict synchronous mode off again, if an interrupted restore has left it on.
3. Has Patroni rebuild a replica that can no longer follow, because the WAL that it needs is gone or its own is
   damaged. Only while another member leads, and one member at a time, in the order of TURN (0, 1, …).
4. Notes for `status` which extensions of the databases this host has no package for.
"""

import json
import os
import re
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from holdfast.host import commands, files
from holdfast.host.errors import Failed

from .extensions import unavailable
from .facts import Facts, read_facts
from .patroni_api import Api, Json, explained, leads
from .sessions import member_sql, run

SLOT_LIMIT = "max_slot_wal_keep_size"
SLOT_LIMIT_LINE = re.compile(rf"^{SLOT_LIMIT} = '(\d+)MB'$", re.MULTILINE)
MIN_SLOT_LIMIT_MB = 64
MIB = 2**20
# Within this time the other members see that one is being rebuilt.
TURN_S = 4.0
TIMEOUT_S = 30.0
# What PostgreSQL logs, and what that means.
BEYOND_REPAIR = {
    r"requested WAL segment \S+ has already been removed": "the leader no longer has the WAL that it needs",
    r"could not locate (a valid|required) checkpoint record": "its own WAL is gone or damaged",
    r"invalid (primary )?checkpoint record": "its own WAL is gone or damaged",
    r"WAL ends before (end of online backup|consistent recovery point)": "its own WAL ends too early",
    r"incorrect checksum in control file": "its control file is damaged",
    r'invalid data in file "backup_label"': "a base backup or a rewind was cut off",
    # From Patroni.
    r"system ID is invalid; consider doing reinitialize": "its control file is gone or damaged",
}
# Signs of a diverged replica, such as one that was off during a restore. They count only when logged this often in a
# minute: Patroni rewinds a replica within seconds where it can, and the first is also logged when settings change.
DIVERGED = {
    "terminating walreceiver process due to administrator command": 5,
    "forked off current database system timeline": 20,
}
# A restore that still runs leaves strict mode by itself within this time.
STRICT_MODE_TIMEOUT_S = 120.0
JOURNAL = ("journalctl", "--since=-60s", "--output=cat", "--quiet", "--no-pager")


def slot_limit_mb(wal_bytes: int, free_bytes: int) -> int:
    """Return how much WAL slots may keep: at most a third of the room that WAL can have, as a power of two.

    The rest is for what is written until the next checkpoint, which drops such a slot, and for the tables. A power of
    two seldom changes.
    """
    third = (wal_bytes + free_bytes) // MIB // 3
    return max(MIN_SLOT_LIMIT_MB, 1 << max(third, 1).bit_length() - 1)


def why_beyond_repair(journal: str) -> str:
    """Return why a replica can never follow again, from a minute of its journal; "" if it may."""
    if any(journal.count(words) >= times for words, times in DIVERGED.items()):
        return "its WAL has diverged from the leader's"
    return next((words for pattern, words in BEYOND_REPAIR.items() if re.search(pattern, journal)), "")


def follows(own: Json) -> bool:
    """Return whether a member needs no help: it leads, or streams from the leader."""
    return own.get("role") in ("primary", "master") or own.get("replication_state") == "streaming"


def why_not_now(cluster: Json, name: str) -> str:
    """Return why a member must not give up its data now; "" if it may."""
    others = [each for each in cluster.get("members", ()) if each["name"] != name]
    copied = [each["name"] for each in others if each["state"] == "creating replica"]
    if cluster.get("pause"):
        return "Patroni is paused"
    if not any(map(leads, others)):
        return "no other member leads: this may be the last good copy of the data"
    return f"{copied[0]} is being copied" if copied else ""


def main(path: str, turn: str, limit: str) -> None:
    """Look at the member once, and do what is needed."""
    facts = read_facts(path)
    with until_next_run():
        api = Api(facts.url, facts.tls)
        own, strict = api.try_to_ask("/patroni"), Path(facts.strict)
        if own.get("state") == "running":
            with until_next_run():
                set_slot_limit(facts, measured=limit == "measured")
            if strict.exists() and time.time() - strict.stat().st_mtime > STRICT_MODE_TIMEOUT_S:
                with until_next_run():
                    leave_strict_mode(facts, api)
                    print("synchronous_mode_strict is as it was before the restore")
        if follows(own):
            reason_file(facts).unlink(missing_ok=True)
            # Last: it opens every database, and must not hold up a rebuild.
            files.replace(Path(facts.upkeep, "extensions"), json.dumps({"unavailable": unavailable(facts)}) + "\n")
        elif own and own.get("state") != "creating replica":
            rebuild(facts, api, own["patroni"]["name"], float(turn) * TURN_S)


@contextmanager
def until_next_run() -> Iterator[None]:
    """Print the error of a block, and go on: the next run tries again, and a failover is no fault of this unit."""
    try:
        yield
    except (Failed, OSError, ValueError) as error:
        print(explained(error))


def reason_file(facts: Facts) -> Path:
    """Return the file that tells `status` why this member is being rebuilt."""
    return Path(facts.upkeep, "reason")


def set_slot_limit(facts: Facts, *, measured: bool) -> None:
    """Set this member's limit for slots, if it has to change. Raises Failed."""
    found = SLOT_LIMIT_LINE.search(Path(facts.data, "postgresql.auto.conf").read_text())
    present, wanted = int(found[1]) if found else None, None
    if measured:
        wal = Path(facts.data, "pg_wal")
        room = os.statvfs(wal)
        wanted = slot_limit_mb(sum(each.stat().st_size for each in os.scandir(wal)), room.f_bavail * room.f_frsize)
    if wanted != present:
        change = f"SET {SLOT_LIMIT} = '{wanted}MB'" if wanted else f"RESET {SLOT_LIMIT}"
        member_sql(facts, f"ALTER SYSTEM {change}; SELECT pg_reload_conf();", TIMEOUT_S)
        print(f"ALTER SYSTEM {change}")


def leave_strict_mode(facts: Facts, api: Api) -> None:
    """Put ``synchronous_mode_strict`` back to its value from before a restore. Raises Failed, OSError."""
    # Read as the owner of the folder, who could make it a link to any file. A power cut may have left it empty.
    if before := run("cat", facts.strict, timeout_s=TIMEOUT_S).checked():
        api.ask("/config", "PATCH", json.loads(before))
    files.remove(Path(facts.strict))


def rebuild(facts: Facts, api: Api, name: str, wait_s: float) -> None:
    """Have Patroni reinitialize this member from the leader, if nothing else can help and it is safe."""
    why = why_beyond_repair(commands.run((*JOURNAL, f"--unit={facts.unit}"), TIMEOUT_S).stdout)
    if not why:
        return
    # Another member may be about to do the same.
    time.sleep(wait_s)
    # Patroni may have rewound it meanwhile.
    if follows(api.try_to_ask("/patroni")):
        return
    if against := why_not_now(api.try_to_ask("/cluster"), name):
        print(f"this member must be rebuilt ({why}), but not now: {against}")
        return
    reason_file(facts).write_text(why)
    print(f"rebuilding this member from the leader, as {why}")
    print(api.ask("/reinitialize", "POST", {"force": True}))


if __name__ == "__main__":
    main(*sys.argv[1:])
