"""List this host's binlog files, find the last DROP in them, or replay one.

galera-tool binlog_files FACTS files                     list the files, as JSON
galera-tool binlog_files FACTS drop                      print the last DROP or TRUNCATE, as JSON
galera-tool binlog_files FACTS replay FILE FOLDER NUMBER TARGET
                     replay FILE into the restored copy of the database in FOLDER, starting after transaction
                     NUMBER and stopping at TARGET (a `RecoveryTarget` as JSON)
"""

import json
import re
import sys
from collections.abc import Iterable, Iterator
from contextlib import closing
from dataclasses import replace
from itertools import takewhile
from pathlib import Path
from typing import Any

from holdfast.host import records
from holdfast.host.errors import HostError

from .accounts import REPLICATION_ACCOUNT
from .binlog import read_binlog_header, read_domain, read_transactions, replay_statements
from .catalog import LocalBinlog
from .facts import DATA, TAKEOVER_FILE, GaleraFacts, read_facts
from .import_state import read_import_takeover
from .session import Session
from .state import RecoveryTarget

INDEX = DATA / "binlog.index"
# Enough for the first events of a file, which hold its header.
HEAD_BYTES = 1 << 16
# The temporary name of a table while it is loaded from a backup.
LOADING_TABLE = "holdfast_loading"
# Holdfast's own objects. Dropping them loses no user data.
INTERNAL_OBJECTS = ("holdfast.", LOADING_TABLE, REPLICATION_ACCOUNT)
# Matches a DROP of, or in, an import's temporary databases. It cannot match an application's database, whose name
# never contains a "-".
_IMPORT_DROP = re.compile(r"(DROP DATABASE|.* in) \w+-(import|replaced)")
# The limit is long, because a single transaction may rewrite the largest table.
REPLAY_TIMEOUT_S = 86400.0


def list_binlog_paths() -> list[Path]:
    """Return the binlog files, oldest first."""
    lines = INDEX.read_text().splitlines() if INDEX.exists() else []
    return [path for path in (DATA / line for line in lines) if path.exists()]


def describe_files(domain: int) -> Iterator[LocalBinlog]:
    """Yield this host's binlog files, oldest first."""
    paths = list_binlog_paths()
    headers = []
    for path in paths:
        with path.open("rb") as file:
            headers.append(read_binlog_header(file.read(HEAD_BYTES), domain))
    for path, header, next_header in zip(paths, headers, (*headers[1:], None), strict=False):
        if next_header:
            last_number = next_header.after_number
        else:
            numbers = (transaction.number for transaction in read_transactions(path.read_bytes(), domain))
            last_number = max(numbers, default=header.after_number)
        name = f"{path.name}-{header.created_at}"
        yield LocalBinlog(str(path), name, header.after_number, last_number, header.created_at)


def clip_to_takeover(takeover_number: int, binlogs: Iterable[LocalBinlog]) -> list[LocalBinlog]:
    """Return the files, clipped to begin at the transaction with which this site took over from the other site.

    Earlier transactions have different numbers at the other site, so they must not be archived with the later ones.
    """
    return [
        replace(binlog, after_number=takeover_number, name=f"{binlog.name}-{takeover_number}")
        if binlog.after_number < takeover_number
        else binlog
        for binlog in binlogs
        if binlog.last_number >= takeover_number
    ]


def read_takeover(state_file: Path, binlogs: Iterable[LocalBinlog]) -> int:
    """Return the number of the transaction at which this site took over from a site that no longer exists.

    Returns 0 if all binlog files were created after the takeover, as they are after a restore.
    """
    takeover_number = records.read_or(int, state_file, 0)
    if takeover_number and any(binlog.created_at <= state_file.stat().st_mtime for binlog in binlogs):
        return takeover_number
    return 0


def find_last_drop(domain: int) -> dict[str, Any]:
    """Describe the last transaction that dropped or truncated user data; return {} if there is none.

    The keys are "before" (the transaction's number), "at" (its time) and "what" (its description).
    """
    for path in reversed(list_binlog_paths()):
        transactions = read_transactions(path.read_bytes(), domain)
        if drops := [transaction for transaction in transactions if is_user_data_drop(transaction.drop_description)]:
            return {"before": drops[-1].number, "at": drops[-1].started_at, "what": drops[-1].drop_description}
    return {}


def is_user_data_drop(description: str) -> bool:
    """Return whether a `Transaction.drop_description` refers to user data, which an operator may want back."""
    return (
        bool(description)
        and not any(name in description for name in INTERNAL_OBJECTS)
        and not _IMPORT_DROP.fullmatch(description)
    )


def replay(file: Path, folder: Path, number: int, target: RecoveryTarget) -> dict[str, Any]:
    """Replay a file's transactions after ``number`` into the restored copy in ``folder``, up to ``target``.

    On success the result has the keys "number" (the last transaction replayed) and "reached" (whether the target lies
    in this file). If a transaction fails, it has the keys "failed" (its number), "at" (its time) and "why" (the
    error). Raises HostError.
    """
    binlog = file.read_bytes()
    transactions = read_transactions(binlog, read_domain(binlog))
    pending = [transaction for transaction in transactions if transaction.number > number]
    selected = list(
        takewhile(lambda transaction: target.includes(transaction.number, transaction.started_at), pending)
    )
    if selected:
        with closing(Session(str(folder / "socket"))) as copy_session:
            for offset, statement in replay_statements(binlog, selected[0].start_offset, selected[-1].end_offset):
                try:
                    copy_session.apply(statement, REPLAY_TIMEOUT_S)
                except HostError as error:
                    culprit = next(transaction for transaction in selected if offset < transaction.end_offset)
                    return {"failed": culprit.number, "at": culprit.started_at, "why": str(error)}
    return {"number": selected[-1].number if selected else number, "reached": len(selected) < len(pending)}


def main(facts: GaleraFacts, action: str, *args: str) -> None:
    """Run an action of the command line, and print its result as JSON."""
    if action == "files":
        takeover_number = 0
        if facts.site_report_file:
            # In the report that `site.py` writes, "opened" is the transaction at which this site took over.
            takeover_number = json.loads(Path(facts.site_report_file).read_text())["details"]["opened"]
        binlogs = list(describe_files(facts.gtid_domain))
        takeover_number = takeover_number or read_takeover(TAKEOVER_FILE, binlogs)
        # The cutover of a live import counts as a takeover too.
        takeover_number = max(takeover_number, read_import_takeover())
        print(records.to_json(clip_to_takeover(takeover_number, binlogs)))
    elif action == "drop":
        print(json.dumps(find_last_drop(facts.gtid_domain)))
    else:
        file, folder, number, target_json = args
        target = records.parse(RecoveryTarget, target_json)
        print(json.dumps(replay(Path(file), Path(folder), int(number), target)))


if __name__ == "__main__":
    try:
        main(read_facts(sys.argv[1]), *sys.argv[2:])
    except (HostError, OSError) as error:
        sys.exit(str(error))
