"""List an application's newest requests in the access log. The work is bounded, however large the log is."""

import json
import os
import re
import time
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import astuple
from pathlib import Path
from typing import Any

from holdfast.core.contract.hooks.traffic import BUSY_MODE, CHECK_AGENT, Request
from holdfast.host import files

# Far more is searched than returned, because a busier application may share the log.
_SEARCHED_BYTES, _MAX_REQUESTS = 16 * 2**20, 2000
_SWITCHING_PROTOCOLS = 101
LOGGED_TIME = re.compile(rb'"at":"([\d.]+)"')
_BUSY_MARK = f'"mode":"{BUSY_MODE}"'.encode()
# Where a crawler has its name: in "compatible; Name/1.0", in a word such as "NameBot", or else at the beginning.
_CRAWLER_NAMES = tuple(
    re.compile(pattern, re.ASCII | re.IGNORECASE)
    for pattern in (r"compatible; ?([\w-]+)", r"\b([\w-]*(?:bot|crawler|spider))\b", r"([\w-]+)")
)


def collect(
    path: str, hosts_by_address: Mapping[str, str], application: str, position: Sequence[int]
) -> dict[str, Any]:
    """Return the current time, the fields of each `Request` after ``position``, and the position after them.

    A position is the log's inode and an offset in it. Without one, the last rotated file is searched too. The
    requests that were turned away are only counted, by the second in which they ended.
    """
    mark = f'"application":"{application}"'.encode()
    lines, next_position = _read_lines(path, position, mark)
    if not position and len(lines) < _MAX_REQUESTS:
        with suppress(FileNotFoundError):
            lines = _read_lines(f"{path}.1", (), mark)[0] + lines
    # Under overload, most lines are refusals. They must not crowd out the answers of the application.
    admitted = [line for line in lines if not is_turned_away(line)]
    requests = [astuple(request) for request in _parse(admitted[-_MAX_REQUESTS:], hosts_by_address)]
    times = (LOGGED_TIME.search(line) for line in lines if is_turned_away(line))
    turned_away = list(Counter(int(float(match[1])) for match in times if match).items())
    return {"now_s": time.time(), "requests": requests, "turned_away": turned_away, "position": next_position}


def is_turned_away(line: bytes) -> bool:
    """Return whether a line is that of a request which the balancer turned away, and which got no cached copy."""
    return _BUSY_MARK in line and b'"status":"503"' in line


def _read_lines(path: str, position: Sequence[int], mark: bytes) -> tuple[list[bytes], tuple[int, int]]:
    """Return the complete lines after ``position`` that contain ``mark``, and the position after the last line."""
    with files.open_for_reading(Path(path)) as log:
        stat = os.fstat(log.fileno())
        is_same_file = bool(position) and position[0] == stat.st_ino and position[1] <= stat.st_size
        start = log.seek(max(position[1] if is_same_file else 0, stat.st_size - _SEARCHED_BYTES))
        text = log.read(stat.st_size - start)
    end = text.rfind(b"\n") + 1
    return [line for line in text[:end].splitlines() if mark in line], (stat.st_ino, start + end)


def _parse(lines: Sequence[bytes], hosts_by_address: Mapping[str, str]) -> Iterator[Request]:
    for line in lines:
        # The search may begin in the middle of a line, and a full disk truncates lines.
        with suppress(ValueError, KeyError, TypeError):
            fields = json.loads(line.decode(errors="replace"))
            if is_about_application(fields) and (fields["server_status"] or int(fields["status"]) < 300):
                yield Request(**describe_request(fields, hosts_by_address))


def is_about_application(fields: Mapping[str, str]) -> bool:
    """Return False for WebSockets, the balancer's own pages, the servers' own checks, and the edge's own refusals."""
    status = int(fields["status"])
    is_own_refusal = 300 <= status < 500 and not fields["server_status"]
    return not (status == _SWITCHING_PROTOCOLS or fields["mode"] or is_own_refusal or fields["agent"] == CHECK_AGENT)


def describe_request(fields: Mapping[str, str], hosts_by_address: Mapping[str, str]) -> dict[str, Any]:
    """Return the fields of the `Request` in a line of the log. Raises KeyError or ValueError for a damaged line."""
    # nginx lists the attempts, with " : " between them. The total time would include a slow upload.
    last_attempt_s = fields["server_seconds"].rpartition(" ")[2].strip("-")
    # A cached answer has the header of the request that filled the cache. Another server may send any text in it.
    waited_ms = fields.get("waited_ms", "")
    waited_s = min(float(waited_ms) / 1000 if waited_ms.isdecimal() else 0, float(last_attempt_s or 0))
    crawler = {"crawler": _name_crawler(fields["agent"])} if fields.get("crawler") else {}
    return crawler | {
        "at_s": float(fields["at"]) - float(fields["seconds"]) + waited_s,
        "method": fields["method"],
        "domain": fields["host"],
        "path": fields["uri"],
        "status": int(fields["status"]),
        "duration_s": float(last_attempt_s or 0) - waited_s,
        "client": (fields["client"], fields["agent"][-60:]),
        "server": hosts_by_address.get(fields["server"].partition(":")[0], ""),
        "is_anonymous": bool(fields.get("anonymous")),
        "is_loop": bool(fields.get("loop")),
        # The balancer's order to ask the other release has the status 200.
        "is_second_try": fields["server_status"].startswith("200 : "),
    }


def _name_crawler(agent: str) -> str:
    """Return one short word, which is safe to print."""
    return next((match[1][:32] for pattern in _CRAWLER_NAMES if (match := pattern.search(agent))), "unnamed")
