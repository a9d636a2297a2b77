# Written by Holdfast. Changes made here are shown as drift and undone by the next apply.
"""What a member needs done now and then, by a timer: postgres-tool maintenance FACTS TURN measured|given

1. How much log an absent replica may keep here follows the room on this disk (``measured``), unless the cluster
   file gives it (``given``).
2. A replica that cannot follow any more, as the log it needs is gone or its own is damaged, is copied anew by
   Patroni: from a leader that runs, and one member at a time, in the order of TURN (0, 1, …).
3. A restore that was cut off leaves no commit waiting for replicas that do not come.
"""

import json
import os
import re
import subprocess
import sys
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from holdfast.host import files

from .facts import AS_POSTGRES, Facts, read_facts

LIMIT = "max_slot_wal_keep_size"
LIMIT_LINE = re.compile(rf"^{LIMIT} = '(\d+)MB'$", re.MULTILINE)
LEAST_MB = 64
MIB = 2**20
# For how long a member that is copied has told the others so, at the latest.
TOLD_S = 4.0
# PostgreSQL's words, and what they mean.
BEYOND_REPAIR = {
    r"requested WAL segment \S+ has already been removed": "the leader no longer has the log that it needs",
    r"could not locate (a valid|required) checkpoint record": "its own log is gone or damaged",
    r"invalid (primary )?checkpoint record": "its own log is gone or damaged",
    r"WAL ends before (end of online backup|consistent recovery point)": "its own log ends too early",
    r"incorrect checksum in control file": "its control file is damaged",
    r'invalid data in file "backup_label"': "a copy or a rewind was cut off",
    # Patroni's own.
    r"system ID is invalid; consider doing reinitialize": "its control file is gone or damaged",
}
# The leader's log does not go on where its own ends: so with a replica that was off during a restore. It counts when
# it is said so often in a minute: Patroni rewinds a replica within seconds where it can, and the first is also said
# once when settings change.
NO_SEQUEL = {
    "terminating walreceiver process due to administrator command": 5,
    "forked off current database system timeline": 20,
}
# For so long a restore may take to end that by itself.
STRICT_S = 120.0
LEADING = (("leader", "running"), ("standby_leader", "streaming"))
JOURNAL = ("journalctl", "--since=-60s", "--output=cat", "--quiet", "--no-pager")
Data = Mapping[str, Any]


def slot_limit_mb(log_bytes: int, free_bytes: int) -> int:
    """Return how much log slots may keep: at most a third of what the log can ever have, as a power of two.

    The rest is for what is written until the next checkpoint, which drops such a slot, and for the tables. A power of
    two changes seldom.
    """
    third = (log_bytes + free_bytes) // MIB // 3
    return max(LEAST_MB, 1 << max(third, 1).bit_length() - 1)


def why_beyond_repair(journal: str) -> str:
    """Return why a replica can never follow again, as its journal of a minute tells; "" when it may."""
    if any(journal.count(words) >= times for words, times in NO_SEQUEL.items()):
        return "its own log is another one than the leader's"
    return next((words for pattern, words in BEYOND_REPAIR.items() if re.search(pattern, journal)), "")


def follows(own: Data) -> bool:
    """Return whether nothing has to be done for a member: it leads, or streams from the leader."""
    return own.get("role") in ("primary", "master") or own.get("replication_state") == "streaming"


def why_not_now(cluster: Data, name: str) -> str:
    """Return why a member must not give its data up now; "" when it may."""
    others = [each for each in cluster.get("members", ()) if each["name"] != name]
    copied = [each["name"] for each in others if each["state"] == "creating replica"]
    if cluster.get("pause"):
        return "Patroni is paused"
    if not any((each["role"], each["state"]) in LEADING for each in others):
        return "no other member leads: these data may be the last good copy"
    return f"{copied[0]} is being copied" if copied else ""


def main(path: str, turn: str, limit: str) -> None:
    """Look once, and do what is needed."""
    facts = read_facts(path)
    own = ask(facts, "/patroni")
    if own.get("state") == "running":
        keep_limit(facts, measured=limit == "measured")
        let_write_alone(facts)
    if follows(own):
        reason(facts).unlink(missing_ok=True)
    elif own and own.get("state") != "creating replica":
        copy_anew(facts, own["patroni"]["name"], float(turn) * TOLD_S)


def reason(facts: Facts) -> Path:
    """Return the file that tells `status` why a member is copied anew."""
    return Path(facts.upkeep, "reason")


def keep_limit(facts: Facts, *, measured: bool) -> None:
    """Set the limit for slots on this member when it is another one."""
    data = Path(facts.data)
    found = LIMIT_LINE.search((data / "postgresql.auto.conf").read_text())
    present = int(found[1]) if found else None
    if not measured:
        wanted = None
    else:
        log = data / "pg_wal"
        room = os.statvfs(log)
        wanted = slot_limit_mb(sum(each.stat().st_size for each in os.scandir(log)), room.f_bavail * room.f_frsize)
    if wanted != present:
        change = f"SET {LIMIT} = '{wanted}MB'" if wanted else f"RESET {LIMIT}"
        asked = ("-c", f"ALTER SYSTEM {change}", "-c", "SELECT pg_reload_conf()")
        said = run(*AS_POSTGRES, f"{facts.programs}/psql", "-XqAtd", facts.conninfo, *asked)
        sys.stdout.write(f"slots may keep {wanted or 'the given'} MB of log here: {said}\n")


def let_write_alone(facts: Facts) -> None:
    """End what a restore has begun, when it was cut off: commits that wait for a replica in any case."""
    mark = Path(facts.strict)
    if mark.exists() and time.time() - mark.stat().st_mtime > STRICT_S:
        # Whoever owns the folder could have it lead to any file: only that user's own eyes read it.
        before = run(*AS_POSTGRES, "cat", str(mark))
        answer = run(*curl(facts), "--request", "PATCH", "--data-raw", before, f"{facts.url}/config")
        sys.stdout.write(f"the configuration is as it was before a restore: {answer}\n")
        files.remove(mark)


def copy_anew(facts: Facts, name: str, wait_s: float) -> None:
    """Have Patroni copy this member from the leader, when nothing else can help and nothing speaks against it."""
    why = why_beyond_repair(run(*JOURNAL, f"--unit={facts.unit}"))
    if not why:
        return
    # Another one may be about to do the same.
    time.sleep(wait_s)
    if against := why_not_now(ask(facts, "/cluster"), name):
        sys.stdout.write(f"this member has to be copied anew ({why}), but not now: {against}\n")
        return
    reason(facts).write_text(why)
    answer = run(*curl(facts), "--data", '{"force": true}', f"{facts.url}/reinitialize")
    sys.stdout.write(f"copied anew from the leader, as {why}: {answer}\n")


def curl(facts: Facts) -> tuple[str, ...]:
    """Return how Patroni is asked."""
    tls = facts.tls
    own = ("--cert", f"{tls}/api/host.crt", "--key", f"{tls}/api/host.key")
    return ("curl", "-sS", "--max-time", "5", "--cacert", f"{tls}/ca.crt", *own)


def ask(facts: Facts, path: str) -> dict[str, Any]:
    """Return Patroni's answer; an empty one when there is none."""
    try:
        found = json.loads(run(*curl(facts), f"{facts.url}{path}"))
    except ValueError:
        return {}
    return found if isinstance(found, dict) else {}


def run(*argv: str) -> str:
    """Return what a command prints."""
    return subprocess.run(argv, capture_output=True, text=True, errors="replace", timeout=30, cwd="/").stdout.strip()


if __name__ == "__main__":
    main(*sys.argv[1:])
