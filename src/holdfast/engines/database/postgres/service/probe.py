"""Collect a member's health: Patroni's status, Holdfast's state files, and the result of an SQL query."""

import json
import os
from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path

from holdfast.host import commands
from holdfast.host.collectors import Data, read_json, read_mtimes, read_stdout, read_text, request_http
from holdfast.host.errors import HostError
from holdfast.host.waiting import FOREVER

# The query for the details has short timeouts. The details are optional, and a server that hangs must not keep the
# probe from returning what Patroni reports.
_PSQL_ENVIRONMENT = {"PGCONNECT_TIMEOUT": "1", "PGOPTIONS": "-c statement_timeout=1s -c search_path= -c jit=off"}


def collect(url: str, paths: Mapping[str, str], psql_argv: Sequence[str], query: str) -> Data:
    """Return Patroni's ``status`` of this member and of the ``cluster``, and further ``details``.

    During a restore, Patroni is kept stopped. The result is then the content of the file ``paths["hold"]``, which
    describes that restore.
    """
    if restore_record := read_json(paths["hold"]):
        return dict(restore_record)
    request = partial(request_http, ca_file=f"{paths['tls']}/ca.crt", identity=f"{paths['tls']}/api/host")
    status, cluster = json.loads(request(f"{url}/patroni")["body"]), Data()
    # Skip /cluster if the dcs may be unreachable. Patroni would wait for the dcs, and the whole probe would time out.
    if not status.get("failsafe_mode_is_active") and not status.get("cluster_unlocked"):
        with suppress(OSError, HostError, ValueError):
            cluster = json.loads(request(f"{url}/cluster")["body"])
    details = _read_details(paths)
    rows = commands.run(psql_argv, FOREVER, stdin_data=query, env=os.environ | _PSQL_ENVIRONMENT, cwd="/").stdout
    for row in rows.split("\n"):
        with suppress(ValueError):
            details |= json.loads(row)
    return {"status": status, "cluster": cluster, "details": details}


def _read_details(paths: Mapping[str, str]) -> Data:
    """Return what the state files and the data directory show. An unreadable file must not hide the member's role."""
    data_folder, details = paths["data"], Data()
    reports = (f"{paths['maintenance']}/{name}" for name in ("extensions", "limits"))
    for path in (paths["skipped_patches"], *reports, paths["bootstrap"]):
        with suppress(OSError, ValueError):
            details |= read_json(path)
    # `bootstrap.py` leaves "restored_to" empty while it is restoring a backup. The size on disk shows the progress.
    if details.get("restored_to") == "":
        details["restored_kb"] = _measure_size_kb(data_folder)
    with suppress(OSError):
        # This file exists while the member is being rebuilt from the leader, and says why.
        if (reason := read_text(f"{paths['maintenance']}/reason")) is not None:
            details |= {"copied_kb": _measure_size_kb(data_folder), "copied_because": reason}
    if os.path.lexists(paths["corrupt_marker"]):
        details["is_corrupt"] = True
    with suppress(OSError):
        # Report the quarantine folder, to which damaged data is moved, if it has any entries.
        if read_mtimes(f"{data_folder}.damaged/[!.]*"):
            details["quarantine"] = f"{data_folder}.damaged"
        # Only unlogged relations have an init fork, so they can be detected without connecting to any database.
        details["has_unlogged"] = any(Path(data_folder).glob("base/*/*_init"))
    return details


def _measure_size_kb(folder: str) -> int:
    return int(read_stdout("du", "-sk", folder).partition("\t")[0] or 0)
