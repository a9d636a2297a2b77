#!/usr/bin/python3 -BEs
"""Get log lines from the other server that this one missed, and keep each finished hour in a file for the backups.

A host sends its lines to each server in the order in which they were written, also those of an outage. So only what
is older than the newest line that came from there is missing for good; the rest is still on its way.

victorialogs-upkeep FOLDER [SERVER]: with a server, that one gets the lines of this one instead.
"""

import base64
import gzip
import json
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

# What an answer says of the place of a line is rewritten.
OF_THE_ANSWER = "ignore_fields=_stream,_stream_id"
INSERT = f"/insert/jsonline?_time_field=_time&_msg_field=_msg&_stream_fields=host,unit,file&{OF_THE_ANSWER}"
FORM = "application/x-www-form-urlencoded"
# With any other the server answers well, and keeps nothing.
LINES = "application/stream+json"
# New lines are found a moment after they were taken, and not in their order.
SETTLED_S = 15.0
# Of a host that this server never heard of nothing may be on its way; of one that is dead since yesterday neither.
SILENT_S = 86400.0
# A host tries a server every ten seconds: if nothing has come for so long, it has nothing more to send.
STALLED_S = 30.0
DAY_S, HOUR_S, MINUTE_S = 86400, 3600, 60
TIMEOUT_S = 120.0

# Which host wrote a line, and from which of its files it is ("" for its journal): each has an order of its own.
Source = tuple[str, str]


class Server:
    """One of the servers, by its name and port."""

    def __init__(self, address: str, folder: Path) -> None:
        self.address = address
        login = f"holdfast:{(folder / 'password').read_text()}"
        self._headers = {"Authorization": f"Basic {base64.b64encode(login.encode()).decode()}"}
        self._tls = ssl.create_default_context(cafile=str(folder / "tls/ca.crt"))

    def lines(self, query: str) -> Iterator[bytes]:
        """Yield the answer to a query, JSON by JSON. Raises OSError, HTTPException."""
        with self._answer("/select/logsql/query", urlencode({"query": query}), FORM) as answer:
            yield from answer

    def insert(self, lines: Iterable[bytes]) -> None:
        """Add lines. Raises OSError, HTTPException."""
        with self._answer(INSERT, lines, LINES):
            pass

    @contextmanager
    def _answer(self, path: str, body: str | Iterable[bytes], kind: str) -> Iterator[HTTPResponse]:
        connection = HTTPSConnection(self.address, timeout=TIMEOUT_S, context=self._tls)
        try:
            connection.request("POST", path, body, {**self._headers, "Content-Type": kind})
            answer = connection.getresponse()
            if answer.status not in (HTTPStatus.OK, HTTPStatus.NO_CONTENT):
                raise HTTPException(f"{answer.status}: {answer.read()[:500].decode(errors='replace')}")
            yield answer
        finally:
            connection.close()

    def counts(self, where: str, step_s: int) -> dict[tuple[Source, int], int]:
        """Return how many lines there are of each source, by the beginning of each span of time."""
        found = map(json.loads, self.lines(f"{where} | stats by (_time:{step_s}s, host, file) count() n"))
        return {(source_of(each), int(timestamp(each["_time"]))): int(each["n"]) for each in found}

    def newest(self) -> dict[Source, float]:
        """Return when the newest line of each source was written."""
        found = map(json.loads, self.lines("* | stats by (host, file) max(_time) newest"))
        return {source_of(each): timestamp(each["newest"]) for each in found}


def source_of(line: dict[str, Any]) -> Source:
    """Return the source of a line."""
    return line.get("host", ""), line.get("file", "")


def timestamp(text: str) -> float:
    """Return a time as the server writes it, in seconds since 1970."""
    return datetime.fromisoformat(text).timestamp()


def span(source: Source, begin_s: float, end_s: float) -> str:
    """Return the condition for the lines of a source within a time; its end does not belong to it."""
    begin, end = (f"{datetime.fromtimestamp(each, UTC):%FT%T.%fZ}" for each in (begin_s, end_s))
    host, file = map(json.dumps, source)
    return f"_time:[{begin}, {end}) host:={host} file:={file}"


def missing(own: Iterable[bytes], others: Iterable[bytes]) -> Iterator[bytes]:
    """Yield the lines that the other server has more often."""
    had = Counter(map(_same, own))
    for line in others:
        if had[_same(line)]:
            had[_same(line)] -= 1
        else:
            yield line


def _same(line: bytes) -> str:
    return json.dumps(json.loads(line), sort_keys=True)


def repair(own: Server, other: Server, ends: dict[Source, float]) -> int:
    """Bring lines here that the other server has, of each source up to a time; return how many."""
    had, brought = own.counts("*", HOUR_S), 0
    for (source, begin_s), number in sorted(other.counts("*", HOUR_S).items()):
        end_s = min(begin_s + HOUR_S, ends.get(source, time.time() - SILENT_S))
        if had.get((source, begin_s), 0) >= number or end_s <= begin_s:
            continue
        hour = span(source, begin_s, end_s)
        mine, theirs = own.counts(hour, MINUTE_S), other.counts(hour, MINUTE_S)
        if not mine and theirs:
            own.insert(other.lines(hour))
            brought += sum(theirs.values())
            continue
        for key in sorted(theirs):
            if mine.get(key, 0) < theirs[key]:
                minute = span(source, key[1], min(key[1] + MINUTE_S, end_s))
                lines = list(missing(own.lines(minute), other.lines(minute)))
                own.insert(lines)
                brought += len(lines)
    return brought


def backfill(new: Server, old: Server) -> None:
    """Give a new server all lines of an old one, once the hosts have sent it what they still have themselves."""
    ends, reached, changed_s = old.newest(), dict[Source, float](), 0.0
    # It ends, as journals do.
    for elapsed_s in polls(FOREVER, SETTLED_S / 3):
        newest = new.newest()
        if (now := {source: min(end_s, newest.get(source, 0)) for source, end_s in ends.items()}) != reached:
            reached, changed_s = now, elapsed_s
        if elapsed_s - changed_s >= (SETTLED_S if reached == ends else STALLED_S):
            break
    # The last line belongs to it.
    repair(new, old, {source: end_s + 0.001 for source, end_s in ends.items()})


def archive(server: Server, folder: Path, now_s: float) -> None:
    """Write each finished hour into a file whose name has the number of lines; again when some came late."""
    end_s = now_s // HOUR_S * HOUR_S
    hours: Counter[int] = Counter()
    for (_, begin_s), number in server.counts("_time:2d", HOUR_S).items():
        hours[begin_s] += number
    for begin_s, number in sorted(hours.items()):
        begin = datetime.fromtimestamp(begin_s, UTC)
        day = folder / f"{begin:%F}"
        path = day / f"{begin:%H}.{number}.jsonl.gz"
        # The first hour may have been cut off by the query.
        if begin_s >= end_s or begin_s < now_s - 2 * DAY_S + HOUR_S:
            continue
        former = list(day.glob(f"{begin:%H}.[0-9]*.jsonl.gz"))
        # A file may come from a former host or a backup, and have lines that this server never got.
        if any(int(each.name.split(".")[1]) >= number for each in former):
            continue
        with files.replacing(path, 0o640) as fresh, gzip.open(fresh, "wb") as file:
            file.writelines(server.lines(f"_time:[{begin:%FT%TZ}, {begin + timedelta(hours=1):%FT%TZ})"))
        for each in former:
            each.unlink()


def prune(folder: Path, days: int, room_bytes: int, now_s: float) -> None:
    """Remove hours that are too old, and the oldest of those for which there is no room."""
    oldest = f"{datetime.fromtimestamp(now_s - days * DAY_S, UTC):%F}"
    for file in sorted(folder.glob("*/*.gz"), reverse=True):
        room_bytes -= file.stat().st_size
        if room_bytes < 0 or file.parent.name < oldest:
            file.unlink()
    for day in folder.iterdir():
        if not any(day.iterdir()):
            day.rmdir()


def main() -> None:
    """Ask the other server; one that is dead is asked the next time. Then write what is finished."""
    folder = Path(sys.argv[1])
    settings = json.loads((folder / "upkeep.json").read_text())
    server = Server(settings["own"], folder)
    if sys.argv[2:]:
        try:
            backfill(Server(sys.argv[2], folder), server)
        except (OSError, HTTPException) as error:
            sys.exit(f"its log lines did not reach {sys.argv[2]}: {error}. Apply again when both servers run")
        return
    for each in settings["others"]:
        other, host = Server(each, folder), each.partition(":")[0]
        try:
            settled = {source: at - SETTLED_S for source, at in server.newest().items()}
            if brought := repair(server, other, settled):
                print(f"{brought} lines that were missing here came from {host}", flush=True)
        except (OSError, HTTPException) as error:
            print(f"the lines here cannot be compared with those of {host}: {error}", flush=True)
    if retention := settings["archive"]:
        try:
            archive(server, Path(retention["folder"]), time.time())
            prune(Path(retention["folder"]), retention["days"], retention["room_bytes"], time.time())
        except (OSError, HTTPException) as error:
            print(f"finished hours cannot be written, which is tried again: {error}", flush=True)


if __name__ == "__main__":
    main()
