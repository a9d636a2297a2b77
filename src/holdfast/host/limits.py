"""Track how fast limited resources are used up. This works even in a cluster that collects no metrics.

A resource is a disk, or the range of an auto-incremented database column, called a *key* here. Its *share* is the
fraction that is used, from 0 to 1. The results are *facts*: named text values that `core/contract/hooks/limits.py`
interprets.
"""

import json
import re
import time
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from holdfast.host import files
from holdfast.host.collectors import read_json

DAY_S = 86400.0
# The history covers a week if the resources are measured regularly, and more if they are measured seldom.
SAMPLE_INTERVAL_S, MAX_SAMPLES = DAY_S / 4, 28
# No estimate is given for a resource that will last longer than this.
HORIZON_DAYS = 3650
# The pause after a scan of a database's keys is PAUSE_FACTOR times as long as the scan took, within these bounds.
PAUSE_FACTOR, MIN_PAUSE_S, MAX_PAUSE_S = 500, 60.0, 3600.0
# Only the MAX_KEYS fullest keys are tracked, and only if their share is at least MIN_KEY_SHARE.
MAX_KEYS, MIN_KEY_SHARE = 3, 0.01
MAX_KEY_NAME_LENGTH = 120


def track_shares(history_file: Path, shares: Mapping[str, float]) -> dict[str, str]:
    """Return the facts ``share of NAME`` and ``days left for NAME``, given the used share of each resource.

    Earlier shares are kept in ``history_file``. If that file cannot be read or written, the days left are omitted.
    """
    now, facts = time.time(), {}
    # Each sample is a Unix time and the shares at that time.
    history: list[tuple[float, Mapping[str, float]]] = []
    with suppress(OSError, ValueError):
        history = [(at, old_shares) for at, old_shares in read_json(str(history_file)) if at < now]
    for name, share in shares.items():
        facts[f"share of {name}"] = f"{share:.6f}"
        points = [(at, old_shares[name]) for at, old_shares in history if name in old_shares]
        if (days := estimate_days_left([*points, (now, share)])) is not None:
            facts[f"days left for {name}"] = str(days)
    if shares and (not history or now - history[-1][0] >= SAMPLE_INTERVAL_S):
        with suppress(OSError):
            files.replace(history_file, json.dumps([*history, (now, shares)][-MAX_SAMPLES:]))
    return facts


def schedule_next_scan(started_s: float) -> float:
    """Return when to scan a database's keys again, given when the last scan started. Both times are monotonic."""
    now_s = time.monotonic()
    return now_s + min(max(MIN_PAUSE_S, PAUSE_FACTOR * (now_s - started_s)), MAX_PAUSE_S)


def estimate_days_left(points: Sequence[tuple[float, float]]) -> int | None:
    """Return the days until a share reaches 1, from points (Unix time, share); None if there is no trend.

    The growth rate is computed for each half of the history, and the lower rate is used. A single jump, such as a
    data import, is therefore not mistaken for a trend.
    """
    if len(points) < 3 or points[-1][0] - points[0][0] < DAY_S:
        return None
    first_at, first_share = points[0]
    middle_at, middle_share = points[len(points) // 2]
    last_at, last_share = points[-1]
    earlier_rate = (middle_share - first_share) / (middle_at - first_at)
    later_rate = (last_share - middle_share) / (last_at - middle_at)
    daily_growth, free_share = DAY_S * min(earlier_rate, later_rate), 1 - last_share
    if daily_growth <= 0 or free_share > daily_growth * HORIZON_DAYS:
        return None
    return max(0, int(free_share / daily_growth))


def parse_key_shares(rows: Iterable[str]) -> dict[str, float]:
    """Return the used share of each of the fullest keys, by display name.

    Each row is the JSON text ``["key", {"name": …, "share": …}]``; see `engines/database/inspection.py`.
    """
    keys = sorted((json.loads(row)[1] for row in rows), key=lambda key: -key["share"])[:MAX_KEYS]
    keys = [key for key in keys if key["share"] >= MIN_KEY_SHARE]
    return {f"ids of {_sanitize_name(key['name'])}": float(key["share"]) for key in keys}


def _sanitize_name(column_name: str) -> str:
    """Make a column name safe to display. Applications choose these names, so they may contain anything."""
    return re.sub(r"[^\w.]", "?", column_name)[:MAX_KEY_NAME_LENGTH]
