"""Advance the sequences of a promoted member that may lack commits: postgres-tool margins FACTS note|advance

note     before a promotion without synchronous replication: records that a margin is due, unless no commit is missing
advance  after the promotion: advances the sequences if that is due, which lets the clients in

A replica's sequences cannot be changed before it is promoted. So `MARGINS_DUE_KEY` keeps the clients away meanwhile.
"""

import json
import sys
from functools import partial
from pathlib import Path

from holdfast.host.dcs import DcsError
from holdfast.host.errors import HostError

from .counters import advance_all
from .dcs import CONFIG, Dcs
from .dynamic_config import MARGINS_DUE_KEY, omit_keys
from .facts import MemberFacts, read_facts
from .sessions import sql
from .survivor import list_written_segments
from .wal import dump_wal


def has_all_wal(facts: MemberFacts) -> bool:
    """Return whether this member's WAL ends with its leader's clean stop. Raises HostError, OSError."""
    lines = dump_wal(facts, list_written_segments(facts)[0]).splitlines()
    wal_records = [line for line in lines if line.startswith("rmgr: ")]
    return bool(wal_records) and "desc: CHECKPOINT_SHUTDOWN " in wal_records[-1]


def note_failover(facts: MemberFacts, dcs: Dcs) -> None:
    """Record that a margin is due, unless the former leader has stopped cleanly. Raises HostError, DcsError."""
    if has_all_wal(facts) or not (config_json := dcs.read(CONFIG)):
        return
    if not dcs.swap(CONFIG, config_json, json.dumps({MARGINS_DUE_KEY: 1} | json.loads(config_json))):
        raise HostError("the configuration has changed meanwhile")


def advance_if_due(facts: MemberFacts, dcs: Dcs) -> None:
    """On the leader, advance the sequences by the margins that are due. Raises HostError, DcsError."""
    if margin_count := json.loads(dcs.read(CONFIG) or "{}").get(MARGINS_DUE_KEY):
        advance_all(partial(sql, Path(facts.data)), {}, margin_count)
        # The configuration is read again: Patroni may have changed it, and a failed swap would cost another margin.
        config_json = dcs.read(CONFIG)
        dcs.swap(CONFIG, config_json, json.dumps(omit_keys(json.loads(config_json), MARGINS_DUE_KEY)))


if __name__ == "__main__":
    try:
        member_facts = read_facts(sys.argv[1])
        {"note": note_failover, "advance": advance_if_due}[sys.argv[2]](member_facts, Dcs(member_facts))
    except (HostError, DcsError, OSError) as error:
        sys.exit(str(error))
