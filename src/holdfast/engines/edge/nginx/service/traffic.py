"""Count the requests in the access log by time bucket. `core/contract/hooks/traffic.py` defines the buckets.

The work is bounded, however large the log is. A binary search finds each bucket's byte range in the file. Only a
sample of that range is read, and the counts are scaled up to the whole range.
"""

import json
import os
import re
import time
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, BinaryIO

from holdfast.core.contract.hooks.traffic import AGES_S, classify_request, generalize_path
from holdfast.host import files

_TIME = re.compile(rb'"at":"([\d.]+)"')
_SWITCHING_PROTOCOLS = 101
# The current state of the site is judged from the buckets up to this age, so they get larger samples.
_RECENT_S, _RECENT_SAMPLE_FACTOR = 60, 4


def collect(path: str, hosts_by_address: Mapping[str, str], sample_bytes: int) -> dict[str, Any]:
    """Return the current time, and the `Bucket.counts` by application and bucket index.

    Both the log and its last rotated file are read.
    """
    now_s = time.time()
    counts: dict[str, dict[int, Counter[str]]] = defaultdict(lambda: defaultdict(Counter))
    for name in (path, f"{path}.1"):
        with suppress(FileNotFoundError), files.open_for_reading(Path(name)) as log:
            for index, lines, weight in _sample_buckets(log, now_s, sample_bytes):
                for application, sample_counts in _count_lines(lines, hosts_by_address).items():
                    scaled_counts = {key: round(count * weight) for key, count in sample_counts.items()}
                    counts[application][index].update(scaled_counts)
    return {"now_s": now_s, "counts": counts}


def _sample_buckets(log: BinaryIO, now_s: float, sample_bytes: int) -> Iterator[tuple[int, list[bytes], float]]:
    """Yield each bucket's index, a sample of its lines, and the factor that scales the sample to the bucket."""
    end = os.fstat(log.fileno()).st_size
    for index, age_s in enumerate(AGES_S[1:]):
        start = _find_offset(log, now_s - age_s, end)
        log.seek(start)
        max_bytes = sample_bytes * _RECENT_SAMPLE_FACTOR if age_s <= _RECENT_S else sample_bytes
        sample = log.read(min(end - start, max_bytes))
        if complete_lines := sample[: sample.rfind(b"\n") + 1]:
            yield index, complete_lines.splitlines(), (end - start) / len(complete_lines)
        end = start


def _find_offset(log: BinaryIO, time_s: float, end: int) -> int:
    """Return the offset of the first line before ``end`` that was logged at ``time_s`` or later; else ``end``."""
    low, high, offset = 0, end, end
    while low < high:
        middle = (low + high) // 2
        # Skip to the first line that starts at or after `middle`.
        log.seek(max(middle - 1, 0))
        line_start = (middle - 1 + len(log.readline())) if middle else 0
        match = _TIME.search(log.readline())
        if line_start >= end or (match and float(match[1]) >= time_s):
            high, offset = middle, min(line_start, end)
        else:
            low = line_start + 1
    return offset


def _count_lines(lines: list[bytes], hosts_by_address: Mapping[str, str]) -> dict[str, Counter[str]]:
    counts: dict[str, Counter[str]] = defaultdict(Counter)
    for line in lines:
        # Skip lines that a full disk has truncated, and lines from Holdfast 1.0, which lack the key "application".
        with suppress(ValueError, KeyError, TypeError):
            request = json.loads(line.decode(errors="replace"))
            counts[request["application"]].update(list(_list_keys(request, hosts_by_address)))
    return counts


def _list_keys(request: Mapping[str, str], hosts_by_address: Mapping[str, str]) -> Iterator[str]:
    """Yield the keys of `Bucket.counts` under which a request counts."""
    status, duration_s = int(request["status"]), float(request["seconds"])
    # Skip WebSockets and maintenance pages ("mode" is set): their long durations and 503s are expected.
    if status == _SWITCHING_PROTOCOLS or request.get("mode"):
        return
    # Skip the responses that nginx gives without asking an application: redirects to HTTPS, and 404s for scanners.
    if status in (308, 404) and not request["server"]:
        return
    # Rounding to one significant digit keeps the number of keys small.
    duration_ms = max(duration_s * 1000, 1)
    rounded_ms = float(f"{duration_ms:.1g}")
    duration = f"ms {rounded_ms:.0f}"
    yield from ("requests", duration, f"client {request['client']}")
    for outcome in classify_request(status, duration_s):
        path = generalize_path(request["uri"])
        yield from (outcome.name, f"{outcome.name}.{duration}", f"{outcome.name}.status {status}")
        yield f"{outcome.name}.client {request['client']}"
        yield f"{outcome.name}.path {request['method']} {path}"
        if host := hosts_by_address.get(request["server"].partition(":")[0]):
            yield f"{outcome.name}.server {host}"
