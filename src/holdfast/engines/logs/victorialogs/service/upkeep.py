"""Fetch missing log lines from the other log server, and archive the lines of each past hour in a file for backups.

A host sends its lines to each server in the order they were written, even after an outage. So a line needs to be
fetched only if it is older than the newest line received from that host. The host will still send any later lines.

victorialogs-upkeep FOLDER          fetch and archive; FOLDER has the settings, the password and the CA's certificate
victorialogs-upkeep FOLDER SERVER   instead, copy this server's lines to SERVER (HOST:PORT)
victorialogs-upkeep FOLDER DAYS     instead, load the last DAYS days of the archive into this server
"""

import base64
import gzip
import json
import re
import ssl
import sys
import time
from collections import Counter
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from http import HTTPStatus
from http.client import HTTPException, HTTPResponse, HTTPSConnection
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

from holdfast.host import files
from holdfast.host.waiting import FOREVER, polls

# Query results include _stream and _stream_id. The receiving server must ignore both, as it computes them itself.
IGNORE_STREAM_FIELDS = "ignore_fields=_stream,_stream_id"
INSERT_PATH = (
    f"/insert/jsonline?_time_field=_time&_msg_field=_msg&_stream_fields=host,unit,file&{IGNORE_STREAM_FIELDS}"
)
FORM_CONTENT_TYPE = "application/x-www-form-urlencoded"
# With any other content type, the server reports success but stores nothing.
LINES_CONTENT_TYPE = "application/stream+json"
# New lines become searchable after a short delay, and not in order. After this time, all of them are searchable.
SETTLED_S = 15.0
# A `Source` may have no lines on this server yet. Its lines are then fetched only when they are this old,
# because newer ones may still be on their way.
NEW_SOURCE_DELAY_S = 86400.0
# A host tries to reach a server every ten seconds. So if no line has arrived for this long, it has nothing to send.
STALLED_S = 30.0
DAY_S, HOUR_S, MINUTE_S = 86400, 3600, 60
TIMEOUT_S = 120.0
# The server stores this text, with a link, in place of an empty message.
EMPTY_MESSAGE = "missing _msg field"
NUMBER = re.compile(r"-?[0-9]+(\.[0-9]+)?")

# The host that wrote a line, and the log file ("" for the journal). Lines are ordered only within a source.
Source = tuple[str, str]


class LogServerClient:
    """A client for the log server at ``address``, which is a host name and port."""

    def __init__(self, address: str, folder: Path) -> None:
        self.address = address
        credentials = f"holdfast:{(folder / 'password').read_text()}"
        self.login = f"Basic {base64.b64encode(credentials.encode()).decode()}"
        self._tls = ssl.create_default_context(cafile=str(folder / "tls/ca.crt"))

    def query_lines(self, query: str) -> Iterator[bytes]:
        """Yield the result of a query, one JSON line at a time. Raises OSError, HTTPException."""
        with self._post("/select/logsql/query", urlencode({"query": query}), FORM_CONTENT_TYPE) as response:
            yield from response

    def insert(self, lines: Iterable[bytes]) -> None:
        """Add lines. Raises OSError, HTTPException."""
        with self._post(INSERT_PATH, lines, LINES_CONTENT_TYPE):
            pass

    @contextmanager
    def _post(self, path: str, body: str | Iterable[bytes], content_type: str) -> Iterator[HTTPResponse]:
        connection = HTTPSConnection(self.address, timeout=TIMEOUT_S, context=self._tls)
        try:
            connection.request("POST", path, body, {"Authorization": self.login, "Content-Type": content_type})
            response = connection.getresponse()
            if response.status not in (HTTPStatus.OK, HTTPStatus.NO_CONTENT):
                raise HTTPException(f"{response.status}: {response.read()[:500].decode(errors='replace')}")
            yield response
        finally:
            connection.close()

    def count_lines(self, condition: str, step_s: int) -> dict[tuple[Source, int], int]:
        """Count the matching lines in intervals of ``step_s``. The keys are (source, start of the interval)."""
        rows = map(json.loads, self.query_lines(f"{condition} | stats by (_time:{step_s}s, host, file) count() n"))
        return {(source_of(row), int(parse_timestamp(row["_time"]))): int(row["n"]) for row in rows}

    def fetch_newest_times(self, condition: str = "*") -> dict[Source, float]:
        """Return when the newest matching line of each source was written."""
        rows = map(json.loads, self.query_lines(f"{condition} | stats by (host, file) max(_time) newest"))
        return {source_of(row): parse_timestamp(row["newest"]) for row in rows}


def source_of(line: dict[str, Any]) -> Source:
    """Return the source of a line."""
    # A host sends null for a field that it has not set.
    return line.get("host") or "", line.get("file") or ""


def parse_timestamp(text: str) -> float:
    """Convert one of the server's timestamps to Unix time. Its nanoseconds, which only order lines, are dropped."""
    return datetime.fromisoformat(text).timestamp()


def span_condition(source: Source, begin_s: float, end_s: float) -> str:
    """Return the query condition for a source's lines from ``begin_s`` up to, but excluding, ``end_s``."""
    begin, end = (f"{datetime.fromtimestamp(time_s, UTC):%FT%T.%fZ}" for time_s in (begin_s, end_s))
    host, file = map(json.dumps, source)
    return f"_time:[{begin}, {end}) host:={host} file:={file}"


def find_missing(receiver_lines: Iterable[bytes], sender_lines: Iterable[bytes]) -> Iterator[bytes]:
    """Yield the sender's lines that the receiver lacks. Repeated lines are matched by count."""
    unmatched = Counter(map(_hash_line, receiver_lines))
    for line in sender_lines:
        if unmatched[line_hash := _hash_line(line)]:
            unmatched[line_hash] -= 1
        else:
            yield line


def _hash_line(line: bytes) -> int:
    """Return a number that is the same for a line as a host sends it, and as any server returns it."""
    fields = json.loads(line)
    time_s = parse_timestamp(fields.pop("_time"))
    return hash((time_s, frozenset(_stored_fields(fields))))


def _stored_fields(fields: dict[str, Any], prefix: str = "") -> Iterator[tuple[str, str]]:
    """Yield the fields that the server keeps. It flattens objects, drops empty values, and may respell numbers."""
    for name, content in fields.items():
        text = "" if content is None else str(content)
        if isinstance(content, dict):
            yield from _stored_fields(content, f"{prefix}{name}.")
        elif text and not name.startswith("_stream") and not text.startswith(EMPTY_MESSAGE):
            yield f"{prefix}{name}", f"{float(text):.14g}" if NUMBER.fullmatch(text) else text


def copy_missing_lines(receiver: LogServerClient, sender: LogServerClient, end_times: dict[Source, float]) -> int:
    """Copy missing lines from ``sender`` to ``receiver``, up to each source's end time. Return their number.

    The servers' line counts are compared by hour, and then by minute. Single lines are compared only in the minutes
    in which ``receiver`` has fewer.
    """
    receiver_hours, copied_count = receiver.count_lines("*", HOUR_S), 0
    for (source, begin_s), count in sorted(sender.count_lines("*", HOUR_S).items()):
        end_s = min(begin_s + HOUR_S, end_times.get(source, time.time() - NEW_SOURCE_DELAY_S))
        if receiver_hours.get((source, begin_s), 0) >= count or end_s <= begin_s:
            continue
        hour_condition = span_condition(source, begin_s, end_s)
        receiver_minutes = receiver.count_lines(hour_condition, MINUTE_S)
        sender_minutes = sender.count_lines(hour_condition, MINUTE_S)
        if not receiver_minutes and sender_minutes:
            receiver.insert(sender.query_lines(hour_condition))
            copied_count += sum(sender_minutes.values())
            continue
        for (minute_source, minute_s), sender_count in sorted(sender_minutes.items()):
            if receiver_minutes.get((minute_source, minute_s), 0) < sender_count:
                condition = span_condition(source, minute_s, min(minute_s + MINUTE_S, end_s))
                lines = list(find_missing(receiver.query_lines(condition), sender.query_lines(condition)))
                receiver.insert(lines)
                copied_count += len(lines)
    return copied_count


def wait_for_senders(new_server: LogServerClient) -> None:
    """Wait until the hosts have sent a new server the lines that they had written before this call."""
    end_s, last_progress, last_change_s = time.time(), dict[Source, float](), 0.0
    # The loop needs no timeout: it ends when the progress stops, and the progress cannot go beyond ``end_s``.
    for elapsed_s in polls(FOREVER, SETTLED_S / 3):
        progress = {source: min(end_s, newest_s) for source, newest_s in new_server.fetch_newest_times().items()}
        if progress != last_progress:
            last_progress, last_change_s = progress, elapsed_s
        if elapsed_s - last_change_s >= STALLED_S:
            return


def backfill(new_server: LogServerClient, old_server: LogServerClient) -> None:
    """Wait until the hosts have sent their journals to the new server. Then copy the lines that it still lacks."""
    end_times = old_server.fetch_newest_times()
    wait_for_senders(new_server)
    # End times are exclusive, so add a millisecond to include the last line.
    copy_missing_lines(new_server, old_server, {source: end_s + 0.001 for source, end_s in end_times.items()})


def load_archive(new_server: LogServerClient, folder: Path, oldest_day: str) -> None:
    """Like `backfill`, but from the archived hours in ``folder``, beginning with ``oldest_day``."""
    wait_for_senders(new_server)
    for path in sorted(path for path in folder.glob("[0-9]*/*.gz") if path.parent.name >= oldest_day):
        begin = datetime.fromisoformat(f"{path.parent.name}T{path.name[:2]}:00Z")
        with gzip.open(path) as file:
            new_server.insert(find_missing(new_server.query_lines(_hour_condition(begin)), file))


def _hour_condition(begin: datetime) -> str:
    return f"_time:[{begin:%FT%TZ}, {begin + timedelta(hours=1):%FT%TZ})"


def archive_hours(server: LogServerClient, folder: Path, now_s: float) -> None:
    """Archive the lines of the last two days, in one file per hour: DATE/HOUR.LINE_COUNT.jsonl.gz.

    A file is written again if more lines of its hour have arrived since.
    """
    end_s = now_s // HOUR_S * HOUR_S
    counts_by_hour: Counter[int] = Counter()
    for (_, begin_s), count in server.count_lines("_time:2d", HOUR_S).items():
        counts_by_hour[begin_s] += count
    for begin_s, count in sorted(counts_by_hour.items()):
        begin = datetime.fromtimestamp(begin_s, UTC)
        day = folder / f"{begin:%F}"
        path = day / f"{begin:%H}.{count}.jsonl.gz"
        # Skip the current hour, which is unfinished, and the first hour, which the query may have cut off.
        if begin_s >= end_s or begin_s < now_s - 2 * DAY_S + HOUR_S:
            continue
        old_paths = list(day.glob(f"{begin:%H}.[0-9]*.jsonl.gz"))
        # Keep an existing file that has at least as many lines. It may come from a former host or a backup, and have
        # lines that this server never received.
        if any(int(old_path.name.split(".")[1]) >= count for old_path in old_paths):
            continue
        with files.replacing(path, 0o640) as temporary, gzip.open(temporary, "wb") as file:
            file.writelines(server.query_lines(_hour_condition(begin)))
        for old_path in old_paths:
            old_path.unlink()


def prune(folder: Path, days: int, quota_bytes: int, now_s: float) -> None:
    """Remove archived hours older than ``days``, and then the oldest ones until the rest fit in ``quota_bytes``."""
    oldest_kept_day = f"{datetime.fromtimestamp(now_s - days * DAY_S, UTC):%F}"
    for file in sorted(folder.glob("*/*.gz"), reverse=True):
        quota_bytes -= file.stat().st_size
        if quota_bytes < 0 or file.parent.name < oldest_kept_day:
            file.unlink()
    for day in folder.iterdir():
        if not any(day.iterdir()):
            day.rmdir()


def main() -> None:
    """Fetch missing lines, then archive finished hours. An unreachable server is tried again in the next run."""
    folder = Path(sys.argv[1])
    settings = json.loads((folder / "upkeep.json").read_text())
    server = LogServerClient(settings["own"], folder)
    if sys.argv[2:] and sys.argv[2].isdecimal():
        oldest_day = f"{datetime.now(UTC) - timedelta(days=int(sys.argv[2])):%F}"
        try:
            load_archive(server, Path(settings["archive"]["folder"]), oldest_day)
        except (OSError, HTTPException) as error:
            sys.exit(f"cannot load the archived log lines: {error}. Apply again when the log server is up")
        return
    if sys.argv[2:]:
        try:
            backfill(LogServerClient(sys.argv[2], folder), server)
        except (OSError, HTTPException) as error:
            sys.exit(f"cannot copy the log lines to {sys.argv[2]}: {error}. Apply again when both log servers are up")
        return
    for address in settings["others"]:
        other_server, host = LogServerClient(address, folder), address.partition(":")[0]
        try:
            end_times = {source: newest_s - SETTLED_S for source, newest_s in server.fetch_newest_times().items()}
            if copied_count := copy_missing_lines(server, other_server, end_times):
                print(f"copied {copied_count} missing log lines from {host}", flush=True)
        except (OSError, HTTPException) as error:
            print(f"cannot compare this server's log lines with those on {host}: {error}", flush=True)
    if archive := settings["archive"]:
        try:
            archive_hours(server, Path(archive["folder"]), time.time())
            prune(Path(archive["folder"]), archive["days"], archive["room_bytes"], time.time())
        except (OSError, HTTPException) as error:
            print(f"cannot archive finished hours; the next run tries again: {error}", flush=True)


if __name__ == "__main__":
    main()
