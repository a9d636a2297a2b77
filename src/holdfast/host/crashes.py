"""Detect whether an engine, such as a database, has exited with an error. Automatic data repairs require this proof.

A log line alone proves nothing, because engines also log text that their clients send. An exit status cannot be
forged: systemd records it, and journald learns from the kernel that the record came from systemd (``_PID=1``). The
engine's last output is used only to narrow down the cause of the exit.
"""

import json
import os
from typing import Any

from holdfast.host import commands

# Output from more than this many seconds before the exit is unrelated to the exit.
LAST_OUTPUT_S = 5
JOURNAL_TIMEOUT_S = 120.0
MAX_RECORDS = 1000


def read_fatal_output(unit: str, since_s: float = 0.0) -> list[str]:
    """Return the last lines of a unit's previous invocation, if its main process exited with an error.

    The result is empty if the process was stopped or killed, or if the journal has no record of its exit. Exits
    before this boot, or before the Unix time ``since_s``, are ignored.

    Call this from the unit's ExecStartPre. Raises TimedOutError.
    """
    current_invocation_id = os.environ.get("INVOCATION_ID")
    unit_records = _read_journal(since_s, "_PID=1", f"UNIT={unit}")
    unit_records = [
        record for record in unit_records if record.get("INVOCATION_ID") not in (None, current_invocation_id)
    ]
    if not unit_records:
        return []
    previous_invocation_id = unit_records[-1]["INVOCATION_ID"]
    for record in unit_records:
        if record["INVOCATION_ID"] == previous_invocation_id and _is_error_exit(record):
            exited_s = int(record["__REALTIME_TIMESTAMP"]) / 1e6
            output_records = _read_journal(
                exited_s - LAST_OUTPUT_S, f"_SYSTEMD_INVOCATION_ID={previous_invocation_id}"
            )
            return [str(output_record.get("MESSAGE")) for output_record in output_records]
    return []


def _is_error_exit(record: dict[str, Any]) -> bool:
    return (
        record.get("COMMAND") == "ExecStart" and record.get("EXIT_CODE") == "exited" and record["EXIT_STATUS"] != "0"
    )


def _read_journal(since_s: float, *matches: str) -> list[dict[str, Any]]:
    argv = ("journalctl", "--boot", "--quiet", "--all", "--output=json", f"--lines={MAX_RECORDS}", *matches)
    records = map(json.loads, commands.run(argv, JOURNAL_TIMEOUT_S).stdout.splitlines())
    return [record for record in records if int(record["__REALTIME_TIMESTAMP"]) >= since_s * 1e6]
