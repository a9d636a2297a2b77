"""A log line is stored once, however often its host sends it."""

import json
import random
from collections.abc import Iterator
from datetime import UTC, datetime
from typing import cast

import pytest

from holdfast.engines.logs.victorialogs.service import intake
from holdfast.engines.logs.victorialogs.service.intake import RepeatFilter
from holdfast.engines.logs.victorialogs.service.upkeep import LogServerClient, Source, find_missing, parse_timestamp


class Server:
    """A log server that answers every query with all its lines."""

    def __init__(self) -> None:
        self.lines: list[bytes] = []
        self.search_count = 0

    def query_lines(self, _query: str) -> Iterator[bytes]:
        self.search_count += 1
        return iter(self.lines)

    def fetch_newest_times(self, _condition: str) -> dict[Source, float]:
        oldest_first = sorted(map(json.loads, self.lines), key=lambda line: line["_time"])
        # Unlike a host, the server leaves out empty fields.
        return {("a", line["file"] or ""): parse_timestamp(line["_time"]) for line in oldest_first}

    def receive(self, *batches: list[bytes]) -> None:
        """Take the batches of one connection."""
        repeats = RepeatFilter(cast(LogServerClient, self))
        for batch in batches:
            self.lines += list(repeats.select_new(batch))


@pytest.fixture(autouse=True)
def no_settling(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(intake, "SETTLE_S", 0)


def line(time_s: float, text: str, file: str = "") -> bytes:
    written_at = datetime.fromtimestamp(time_s, UTC).isoformat()
    return json.dumps({"_time": written_at, "_msg": text, "host": "a", "file": file or None}).encode()


@pytest.mark.parametrize("seed", range(20))
def test_a_sender_may_begin_again_anywhere_and_its_clock_may_jump(seed: int) -> None:
    chance, server, sent_count = random.Random(seed), Server(), 0
    journal = [line(chance.randint(1, 30), f"line {number}", chance.choice(("", "http"))) for number in range(40)]
    while sent_count < len(journal):
        begin, end = chance.randint(0, sent_count), sent_count + chance.randint(0, 9)
        middle = chance.randint(begin, end)
        server.receive(journal[begin:middle], journal[middle:end])
        sent_count = end
    assert sorted(server.lines) == sorted(journal)


def test_a_line_that_was_written_twice_is_stored_twice() -> None:
    server, same = Server(), line(1, "in recursion")
    server.receive([same] * 2)
    server.receive([same] * 3)
    assert server.lines == [same] * 3


def test_new_lines_are_not_looked_up_and_unreadable_ones_block_nothing() -> None:
    server = Server()
    server.receive([line(1, "one")])
    server.receive([line(3, "three")], [line(2, "two"), b"{", b"{}"])
    assert (len(server.lines), server.search_count) == (5, 0)


def test_a_line_is_recognised_in_the_form_in_which_it_is_stored() -> None:
    sent = b"""{"_time": "2027-01-05T07:00:00.250000007+01:00", "_msg": "", "level": 6, "pid": null,
        "http": {"mode": "", "seconds": "0.010"}}"""
    stored = b"""{"_time": "2027-01-05T06:00:00.25Z", "_msg": "missing _msg field; see", "level": "6",
        "_stream": "{}", "http.seconds": "0.01"}"""
    assert list(find_missing([stored], [sent])) == []
    assert list(find_missing([stored.replace(b"0.01", b"0.02")], [sent])) == [sent]
