"""Count the requests in the access log by time bucket. `core/contract/hooks/traffic.py` defines the buckets.

The work is bounded, however large the log is. A binary search finds each bucket's byte range in the file. Only a
sample of that range is read, and the counts are scaled up to the whole range.
"""

import json
import os
import time
from base64 import b64decode
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from datetime import datetime
from http import HTTPStatus
from math import ceil
from pathlib import Path
from typing import Any, BinaryIO

from holdfast.common.grouping import group_by_key
from holdfast.core.contract.hooks.traffic import (
    AGES_S,
    BUSY_MODE,
    CHECK_AGENT,
    classify_request,
    generalize_path,
    is_asset,
)
from holdfast.engines.edge.nginx.service.requests import (
    LOGGED_TIME,
    describe_request,
    is_about_application,
    is_turned_away,
)
from holdfast.host import files
from holdfast.host.collectors import parse_validity, read_text
from holdfast.host.errors import HostError

_SWITCHING_PROTOCOLS = 101
# The current state of the site is judged from the buckets up to this age, so they get larger samples.
_RECENT_S, _RECENT_SAMPLE_FACTOR = 60, 4
# This many times the size of a sample is searched for rare requests, which is far cheaper than parsing it.
_SEARCH_FACTOR = 32
# If a bucket has more kinds of line, their samples are smaller.
_MAX_FULL_SAMPLES = 4


def collect(
    path: str, hosts_by_address: Mapping[str, str], sample_bytes: int, applications: Sequence[str], certificate: str
) -> dict[str, Any]:
    """Return the current time, and by application the `Bucket.counts` by index and the sampled requests.

    Both the log and its last rotated file are read. The answer also says when ``certificate`` expires.
    """
    now_s = time.time()
    counts: dict[str, dict[int, Counter[str]]] = defaultdict(lambda: defaultdict(Counter))
    requests: dict[str, list[dict[str, Any]]] = defaultdict(list)
    for name in (path, f"{path}.1"):
        with suppress(FileNotFoundError), files.open_for_reading(Path(name)) as log:
            for index, lines, weight in _sample_buckets(log, now_s, sample_bytes):
                application = _kind_of(lines[0])[0].decode(errors="replace")
                if application not in applications:
                    continue
                keys, sample = _read_sample(lines, hosts_by_address)
                counts[application][index].update({key: round(count * weight) for key, count in keys.items()})
                requests[application] += (request | {"weight": weight} for request in sample)
    answer = {"now_s": now_s, "applications": applications, "counts": counts, "requests": requests}
    return answer | {"certificate_ends_s": _read_expiry_s(certificate)}


def _read_sample(
    lines: Sequence[bytes], hosts_by_address: Mapping[str, str]
) -> tuple[Counter[str], list[dict[str, Any]]]:
    """Return the `Bucket.counts` of some lines, and the fields of each `Request` among them."""
    keys: Counter[str] = Counter()
    requests = []
    for line in lines:
        # Skip lines that a full disk has truncated, and lines from Holdfast 1.0, which lack some keys.
        with suppress(ValueError, KeyError, TypeError):
            fields = json.loads(line.decode(errors="replace"))
            keys.update(list(_list_keys(fields, hosts_by_address)))
            if is_about_application(fields):
                requests.append(describe_request(fields, hosts_by_address))
    return keys, requests


def _read_expiry_s(certificate: str) -> float | None:
    """Return the Unix time at which the first certificate in a file expires; None if it cannot be read."""
    with suppress(OSError, HostError, ValueError, IndexError):
        encoded = (read_text(certificate) or "").split("-----BEGIN CERTIFICATE-----")[1].partition("-")[0]
        return datetime.fromisoformat(parse_validity(b64decode(encoded))[1]).timestamp()
    return None


def _sample_buckets(log: BinaryIO, now_s: float, sample_bytes: int) -> Iterator[tuple[int, list[bytes], float]]:
    """Yield each bucket's index, samples of its lines, and the factor that scales each sample to the bucket.

    Each kind of line gets a sample of its own. Otherwise a busy application would crowd out a quiet one, page
    views would crowd out payments, and refusals would crowd out answers.
    """
    end = os.fstat(log.fileno()).st_size
    for index, age_s in enumerate(AGES_S[1:]):
        start = _find_offset(log, now_s - age_s, end)
        log.seek(start)
        max_bytes = sample_bytes * _RECENT_SAMPLE_FACTOR if age_s <= _RECENT_S else sample_bytes
        text = log.read(min(end - start, sample_bytes * _SEARCH_FACTOR))
        text = text[: text.rfind(b"\n") + 1]
        kinds = group_by_key((_kind_of(line), line) for line in text.splitlines())
        max_bytes = min(max_bytes, max_bytes * _MAX_FULL_SAMPLES // max(len(kinds), 1))
        for lines in kinds.values():
            count = ceil(len(lines) * max_bytes / max(sum(map(len, lines)), max_bytes))
            yield index, lines[:count], (end - start) / len(text) * len(lines) / count
        end = start


def _kind_of(line: bytes) -> tuple[bytes, bool, bool]:
    """Return a line's application, whether its method is GET, and whether it was turned away."""
    application = line.rpartition(b'"application":"')[2].partition(b'"')[0]
    return application, b'"method":"GET"' in line, is_turned_away(line)


def _find_offset(log: BinaryIO, time_s: float, end: int) -> int:
    """Return the offset of the first line before ``end`` that was logged at ``time_s`` or later; else ``end``."""
    low, high, offset = 0, end, end
    while low < high:
        middle = (low + high) // 2
        # Skip to the first line that starts at or after `middle`.
        log.seek(max(middle - 1, 0))
        line_start = (middle - 1 + len(log.readline())) if middle else 0
        match = LOGGED_TIME.search(log.readline())
        if line_start >= end or (match and float(match[1]) >= time_s):
            high, offset = middle, min(line_start, end)
        else:
            low = line_start + 1
    return offset


def _list_keys(request: Mapping[str, str], hosts_by_address: Mapping[str, str]) -> Iterator[str]:
    """Yield the keys of `Bucket.counts` under which a request counts."""
    status, duration_s = int(request["status"]), float(request["seconds"])
    mode = request.get("mode")
    if mode and mode != BUSY_MODE:
        yield "closed"
        return
    # A WebSocket lasts as long as its visitor stays.
    if status == _SWITCHING_PROTOCOLS or request.get("agent") == CHECK_AGENT:
        return
    # With another status, the visitor has got a cache's old copy instead.
    if mode and status == HTTPStatus.SERVICE_UNAVAILABLE:
        yield from ("busy", "busy.crawler" if request.get("crawler") else f"busy.client {request['client']}")
        return
    # Skip the responses that nginx gives without asking an application: redirects to HTTPS, and 404s for scanners.
    if status in (308, 404) and not request["server"]:
        return
    # Rounding to two significant digits keeps the number of keys small.
    duration_ms = max(duration_s * 1000, 1)
    rounded_ms = float(f"{duration_ms:.2g}")
    duration = f"ms {rounded_ms:.0f}"
    yield from ("requests", duration, f"client {request['client']}")
    if not is_asset(request["uri"]):
        yield "pages"
    for outcome in classify_request(status, duration_s):
        path = generalize_path(request["uri"])
        yield from (outcome.name, f"{outcome.name}.{duration}", f"{outcome.name}.status {status}")
        yield f"{outcome.name}.client {request['client']}"
        yield f"{outcome.name}.path {request['method']} {path}"
        if host := hosts_by_address.get(request["server"].partition(":")[0]):
            yield f"{outcome.name}.server {host}"
