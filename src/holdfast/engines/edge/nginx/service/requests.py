"""List an application's newest requests in the access log. The work is bounded, however large the log is."""

import json
import os
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import astuple
from pathlib import Path
from typing import Any

from holdfast.core.contract.hooks.traffic import Request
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
            status, total_s = int(fields["status"]), float(fields["seconds"])
            is_own_answer = status >= 300 and not fields["server_status"]
            # WebSockets, maintenance pages and the edge's own refusals say nothing about the application.
            if status == _SWITCHING_PROTOCOLS or fields["mode"] or is_own_answer:
                continue
            # nginx lists the attempts, with " : " between them. The total time would include a slow upload.
            last_attempt_s = fields["server_seconds"].rpartition(" ")[2].strip("-")
            yield Request(
                at_s=float(fields["at"]) - total_s,
                method=fields["method"],
                domain=fields["host"],
                path=fields["uri"],
                status=status,
                duration_s=float(last_attempt_s or 0),
                client=(fields["client"], fields["agent"][-60:]),
                server=hosts_by_address.get(fields["server"].partition(":")[0], ""),
                is_anonymous=bool(fields.get("anonymous")),
                is_loop=bool(fields.get("loop")),
                # The balancer's order to ask the other release has the status 200.
                is_second_try=fields["server_status"].startswith("200 : "),
            )
