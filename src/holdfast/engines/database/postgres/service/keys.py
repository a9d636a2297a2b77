"""Report the auto-incremented keys (ID columns) that are closest to running out of values, for `holdfast status`."""

import json
import time
from pathlib import Path

from holdfast.host import files, limits
from holdfast.host.collectors import read_json

from .facts import MemberFacts
from .key_query import KEYS_SCRIPT
from .sessions import CONNECTABLE, NO_TEMPLATE, member_sql

TIMEOUT_S = 20.0


def measure_keys(facts: MemberFacts) -> dict[str, float]:
    """Return the used fraction of each key's range, for the keys with the highest usage. Raises HostError."""
    # Names with special characters are skipped, because they are not safe in \connect. An application's database
    # never has such a name, as applications cannot create databases.
    query = rf"SELECT datname FROM pg_database WHERE {CONNECTABLE} AND {NO_TEMPLATE} AND datname ~ '^\w+$'"  # noqa: S608
    databases = set(member_sql(facts, query, TIMEOUT_S).split()) - {"postgres"}
    script = "".join(f"\\connect {database}\n{KEYS_SCRIPT}" for database in databases)
    return limits.parse_key_shares(member_sql(facts, script, TIMEOUT_S, "-c lock_timeout=1s").splitlines())


def report_keys(facts: MemberFacts) -> None:
    """Measure the keys if the next scan is due, and write the result to a file that the health probe reads.

    Raises HostError, OSError, ValueError.
    """
    report_file, started_s = Path(facts.maintenance_dir, "limits"), time.monotonic()
    report = read_json(str(report_file))
    if started_s < report.get("next_scan_s", 0):
        return
    try:
        report["limits"] = limits.track_shares(Path(f"{facts.data}.limits"), measure_keys(facts))
    finally:
        files.replace(report_file, json.dumps(report | {"next_scan_s": limits.schedule_next_scan(started_s)}))
