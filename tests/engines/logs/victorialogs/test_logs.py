"""Log lines: what is asked for, what answers hold, and how a server gets what it missed."""

import asyncio
import gzip
from datetime import UTC, datetime, timedelta
from pathlib import Path
from types import SimpleNamespace
from typing import cast

import pytest

from holdfast.common.errors import KnownError, UsageError
from holdfast.common.event import Event
from holdfast.core.contract.hooks.logs import LEVELS, LogLine, LogQuery
from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import File, Step
from holdfast.core.contract.probes import Output
from holdfast.core.fleet import Fleet
from holdfast.engines.logs.victorialogs.search import read_lines, to_logsql
from holdfast.engines.logs.victorialogs.service.upkeep import (
    LogServerClient,
    archive_hours,
    find_missing,
    load_archive,
    parse_timestamp,
    span_condition,
)
from holdfast.features.logs.command import _parse_time_or_age, units_of
from holdfast.features.logs.output import log_line
from holdfast.features.logs.steps import search
from holdfast.ssh.connection import Wire
from tests.support.cluster_files import build_design, cluster_file
from tests.support.fake_wire import FakeWire

NOW = datetime(2026, 12, 18, 14, 3, tzinfo=UTC)
TEXT = """\
name: shop
hosts: {a: 10.5.0.1, b: 10.5.0.2, c: 10.5.0.3}
layers:
  edge: {vip: 10.5.0.100}
  shop: {kind: app, source: shop, command: python3 -m shop}
  database: {}
  logs: {keep: 90d, room: 2tb}
"""


@pytest.mark.parametrize(
    ("query", "expected"),
    [
        (LogQuery(), "*"),
        (LogQuery(words=("timeout",)), '("timeout" or "Timeout" or "TIMEOUT")'),
        (LogQuery(words=("Timeout", 'say "hi"')), '("Timeout") ("say \\"hi\\"" or "Say \\"hi\\"" or "SAY \\"HI\\"")'),
        (LogQuery(hosts=("a", "b"), units=("app.service",)), '{host=~"a|b"} {unit=~"app\\\\.service"}'),
        (LogQuery(level=LEVELS.index("error")), "level:<=3"),
        (
            LogQuery(since=NOW, until=NOW + timedelta(seconds=1.5)),
            "_time:[2026-12-18T14:03:00.000000Z, 2026-12-18T14:03:01.500000Z]",
        ),
    ],
)
def test_a_query_in_the_words_of_the_server(query: LogQuery, expected: str) -> None:
    assert to_logsql(query) == expected


def test_a_pattern_is_not_tried_on_requests() -> None:
    assert to_logsql(LogQuery(pattern="^ERROR")) == '-file:=http _msg:~"^ERROR"'


def test_an_answer_is_read_to_the_microsecond() -> None:
    answer = """\
{"_time":"2026-12-18T14:03:00.123456789Z","_stream":"{}","_msg":"two\\nlines","host":"a","unit":"app.service","level":"3"}
{"_time":"2026-12-18T14:03:01Z","_msg":"session closed","host":"b","unit":"","program":"sshd","level":"6"}
"""
    assert read_lines(answer) == (
        LogLine(NOW + timedelta(microseconds=123456), "a", "app.service", 3, "two\nlines"),
        LogLine(NOW + timedelta(seconds=1), "b", "sshd", 6, "session closed"),
    )
    (strange,) = read_lines('{"_time":"2026-12-18T14:03:00Z","_msg":"one\u2028line\u0085 only","host":"a"}\n')
    assert strange.text == "one\u2028line\u0085 only"
    with pytest.raises(ValueError, match="out of memory"):
        read_lines("cannot execute query: out of memory")


def test_two_hosts_keep_what_every_host_sends() -> None:
    made = build_design(TEXT)
    assert [member.host for member in made.members_of("victorialogs")] == ["b", "c"]
    for host in "abc":
        parts = {part.path: part for part in made.parts[Member("syslogng", host)] if isinstance(part, File)}
        for server in "bc":
            config = parts[f"/etc/syslogng/{server}.conf"]
            assert f'url("https://{server}:9429/")' in config.content
            assert config.sensitive
            assert config.mode == 0o600
            assert 'file("/var/log/nginx/access.log"' in config.content


def test_the_image_of_a_lab_has_the_server_built() -> None:
    made = build_design(TEXT)
    (command,) = made.package_only_commands()
    steps = [part for part in made.parts[Member("victorialogs", "b")] if isinstance(part, Step)]
    assert [step.argv for step in steps] == [command]


def test_an_application_includes_its_jobs_and_single_workers() -> None:
    background = "schedule: {bill: {at: daily, command: x}}, workers: {mail: {command: x, single: true}}"
    design = build_design(cluster_file(f"database: {{}}, app: {{source: x, command: x, {background}}}"))
    assert {"app.service", "app-job-bill.service", "app-worker-mail.service"} <= set(units_of(design, "app"))
    assert "app-job-bill@*.service" in units_of(design, "app")


def test_lines_are_found_by_layer_component_or_not_at_all() -> None:
    made = build_design(TEXT)
    own_units = ("app-shop-stray-data.service", "app-shop-stray-data.timer", "app-shop.service")
    assert units_of(made, "shop") == units_of(made, made.member_name_for("shop")) == own_units
    assert "patroni.service" in units_of(made, "database")
    with pytest.raises(UsageError, match="--app shoop: no layer or component has that name"):
        units_of(made, "shoop")


@pytest.mark.parametrize(
    ("text", "expected"), [("", None), ("90s", NOW - timedelta(seconds=90)), ("2d", NOW - timedelta(days=2))]
)
def test_a_time_is_written_as_a_span_or_as_a_moment(text: str, expected: datetime | None) -> None:
    assert _parse_time_or_age("--since", text, NOW) == expected
    assert _parse_time_or_age("--since", "2026-12-18 13:00+00:00", NOW) == NOW - timedelta(minutes=63)


def test_a_server_gets_the_lines_that_the_other_one_has_more_often() -> None:
    first, second, third = (b'{"_time":"2026-12-18T14:00:0%dZ","_msg":"a"}' % second for second in range(3))
    reordered = b'{"_msg":"a","_time":"2026-12-18T14:00:00Z"}'
    assert list(find_missing([first, second], [reordered, second, second, third])) == [second, third]


def test_a_span_has_its_begin_and_not_its_end() -> None:
    begin_s = parse_timestamp("2026-12-18T14:00:00Z")
    assert parse_timestamp("2026-12-18T14:00:00.25Z") == begin_s + 0.25
    expected = '_time:[2026-12-18T14:00:00.000000Z, 2026-12-18T15:00:00.000000Z) host:="a" file:="http"'
    assert span_condition(("a", "http"), begin_s, begin_s + 3600) == expected


class Silent:
    """A host whose log server does not answer."""

    async def run(self, *_words: object, **_options: object) -> Output:
        return Output(7, stderr="curl: (7) Failed to connect")


class Answering:
    """A host whose log server has one line, twice, as after a lost answer."""

    async def run(self, *_words: object, **_options: object) -> Output:
        line = '{"_time":"2026-12-18T14:03:00.5Z","_msg":"hello","host":"a","unit":"app.service","level":"6"}\n'
        return Output(0, line * 2)


def test_what_one_server_cannot_tell_the_other_one_does() -> None:
    fleet = Fleet(cast(dict[str, Wire], {"b": Silent(), "c": Answering()}), {})
    (line,) = asyncio.run(search(build_design(TEXT), fleet, LogQuery(), print))
    assert line.text == "hello"
    nobody = Fleet(cast(dict[str, Wire], {"b": Silent()}), {"c": "c: no answer on port 22"})
    with pytest.raises(KnownError, match="c: no answer on port 22; b: curl"):
        asyncio.run(search(build_design(TEXT), nobody, LogQuery(), print))


def test_without_a_layer_the_journals_answer_and_a_missing_one_is_named() -> None:
    plain = build_design(TEXT.partition("  logs:")[0])
    line = Output(0, '{"__REALTIME_TIMESTAMP":"1","MESSAGE":"hello"}\n')
    # Where no line has the words, journalctl ends with 1.
    wires = {"a": FakeWire("a", lambda *_: line), "b": FakeWire("b", lambda *_: Output(1))}
    fleet, told = Fleet(dict(wires), {"c": "no answer"}), list[Event]()
    assert [each.host for each in asyncio.run(search(plain, fleet, LogQuery(), told.append))] == ["a"]
    assert asyncio.run(search(plain, fleet, LogQuery(hosts=("b",)), told.append)) == ()
    assert told == [Event("the log lines of c are missing: no answer")]


def test_lines_of_the_same_moment_keep_their_order() -> None:
    texts = ["Traceback:", "File views.py", "File forms.py", "KeyError"]
    newest_first = "".join(f'{{"__REALTIME_TIMESTAMP":"1","MESSAGE":"{text}"}}\n' for text in reversed(texts))
    fleet = Fleet({"a": FakeWire("a", lambda *_: Output(0, newest_first))}, {})
    lines = asyncio.run(search(build_design(TEXT.partition("  logs:")[0]), fleet, LogQuery(), None))
    assert [line.text for line in lines] == texts


def test_no_field_of_a_line_steers_the_terminal() -> None:
    escape = "\x1b]52;c;aWQ=\x07"
    assert "x1b" not in repr(log_line(LogLine(NOW, escape, escape, 6, escape)))


@pytest.mark.parametrize(("lines", "kept"), [(9, 10), (10, 10), (11, 11)])
def test_an_archived_hour_never_shrinks(tmp_path: Path, lines: int, kept: int) -> None:
    (day := tmp_path / "1970-01-01").mkdir()
    (day / "00.10.jsonl.gz").touch()
    server = SimpleNamespace(count_lines=lambda *_: {(("a", ""), 0): lines}, query_lines=lambda _: ())
    archive_hours(cast(LogServerClient, server), tmp_path, 7200)
    assert [each.name for each in day.iterdir()] == [f"00.{kept}.jsonl.gz"]


def test_a_new_server_loads_the_archived_lines_that_it_lacks(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    resent, lost, expired = (b'{"_time":"2026-12-18T14:00:00Z","_msg":"%d"}\n' % number for number in range(3))
    for day, lines in (("2026-11-01", expired), ("2026-12-18", resent + lost), (".former-1", expired)):
        (tmp_path / day).mkdir()
        (tmp_path / day / "14.2.jsonl.gz").write_bytes(gzip.compress(lines))
    stored = [resent]
    server = SimpleNamespace(query_lines=lambda _: stored.copy(), insert=stored.extend)
    monkeypatch.setattr(f"{load_archive.__module__}.wait_for_senders", lambda _: None)
    for _ in range(2):
        load_archive(cast(LogServerClient, server), tmp_path, "2026-12-01")
    assert stored == [resent, lost]
