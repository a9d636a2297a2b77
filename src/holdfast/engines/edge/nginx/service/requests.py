"""List an application's newest requests in the access log. The work is bounded, however large the log is."""

import json
import os
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import astuple
from pathlib import Path
from typing import Any

from holdfast.core.contract.hooks.traffic import CHECK_AGENT, Request
from holdfast.host import files

# Far more is searched than returned, because a busier application may share the log.
_SEARCHED_BYTES, _MAX_REQUESTS = 16 * 2**20, 2000
_SWITCHING_PROTOCOLS = 101


def collect(
    path: str, hosts_by_address: Mapping[str, str], application: str, position: Sequence[int]
) -> dict[str, Any]:
    """Return the current time, the fields of each `Request` after ``position``, and the position after them.

    A position is the log's inode and an offset in it. Without one, the last rotated file is searched too.
    """
    mark = f'"application":"{application}"'.encode()
    lines, next_position = _read_lines(path, position, mark)
    if not position and len(lines) < _MAX_REQUESTS:
        with suppress(FileNotFoundError):
            lines = _read_lines(f"{path}.1", (), mark)[0] + lines
    requests = [astuple(request) for request in _parse(lines[-_MAX_REQUESTS:], hosts_by_address)]
    return {"now_s": time.time(), "requests": requests, "position": next_position}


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
    """Return False for WebSockets, maintenance pages, the servers' own checks, and the edge's own refusals."""
    status = int(fields["status"])
    is_own_refusal = 300 <= status < 500 and not fields["server_status"]
    return not (status == _SWITCHING_PROTOCOLS or fields["mode"] or is_own_refusal or fields["agent"] == CHECK_AGENT)


def describe_request(fields: Mapping[str, str], hosts_by_address: Mapping[str, str]) -> dict[str, Any]:
    """Return the fields of the `Request` in a line of the log. Raises KeyError or ValueError for a damaged line."""
    # nginx lists the attempts, with " : " between them. The total time would include a slow upload.
    last_attempt_s = fields["server_seconds"].rpartition(" ")[2].strip("-")
    return {
        "at_s": float(fields["at"]) - float(fields["seconds"]),
        "method": fields["method"],
        "domain": fields["host"],
        "path": fields["uri"],
        "status": int(fields["status"]),
        "duration_s": float(last_attempt_s or 0),
        "client": (fields["client"], fields["agent"][-60:]),
        "server": hosts_by_address.get(fields["server"].partition(":")[0], ""),
        "is_anonymous": bool(fields.get("anonymous")),
        "is_loop": bool(fields.get("loop")),
        # The balancer's order to ask the other release has the status 200.
        "is_second_try": fields["server_status"].startswith("200 : "),
    }
