"""Measure how quickly the shared folder answers on this host."""

import os
import secrets
import time
from contextlib import suppress
from pathlib import Path

from holdfast.host.collectors import Data
from holdfast.host.probe_runner import run_probes

LOOKUP_COUNT = 3


def collect(mount_point: str, timeout_s: float) -> Data:
    """Return the result of `time_lookups`.

    Returns ``{"hangs": True}`` instead if that takes longer than ``timeout_s``, and ``{"failure": MESSAGE}`` if it
    fails.
    """
    # The lookups run in a separate process, which can be abandoned if the folder hangs.
    call = {"function": f"{__name__}:time_lookups", "options": {"mount_point": mount_point}}
    answer = run_probes([{"key": "folder", "collect": call, "timeout_s": timeout_s}], scale_timeout=False)["folder"]
    if "exit_code" in answer:
        return {"hangs": True}
    return {"failure": answer["error"]} if "error" in answer else answer


def time_lookups(mount_point: str) -> Data:
    """Return the duration of the fastest of several name lookups, and the used fractions of space and inodes."""
    durations_s = []
    for _ in range(LOOKUP_COUNT):
        started_s = time.monotonic()
        # A random name is in no cache, so the client has to ask the servers.
        with suppress(FileNotFoundError):
            Path(mount_point, secrets.token_hex()).lstat()
        durations_s.append(time.monotonic() - started_s)
    usage = os.statvfs(mount_point)
    return {
        "lookup_s": min(durations_s),
        "space": 1 - usage.f_bavail / usage.f_blocks,
        "inodes": 1 - usage.f_favail / usage.f_files if usage.f_files else 0.0,
    }
