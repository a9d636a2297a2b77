"""The messages with which frameworks fail, and the advice that follows from them."""

import asyncio
from datetime import UTC, datetime, timedelta
from functools import cache
from itertools import count
from pathlib import Path

import pytest

from holdfast.core.apply import gate
from holdfast.core.context import RunContext
from holdfast.core.contract.context import Context
from holdfast.core.contract.hooks.logs import LogLine
from holdfast.core.contract.member import Member
from holdfast.core.contract.probes import Output, Reading, State
from holdfast.core.design.design import make_design
from holdfast.core.fleet import Fleet
from holdfast.core.status.journals import EPOCH
from holdfast.core.status.log_excerpts import without_json
from holdfast.engines.app.readings import read_health
from holdfast.engines.app.start_failures import explain_failure
from tests.support.cluster_files import build_spec, cluster_file
from tests.support.fake_wire import FakeWire

NATIVE, IMAGE = "app: {source: web, command: serve}, database: {}", "app: {image: shop}, cache: {}"
RELEASE = "/opt/holdfast/app/releases/0123456789ab-0123456789ab"
SOCKET = 'LISTEN 0      511    {}      0.0.0.0:*    users:(("node",pid=812,fd=18))'


@cache
def context_of(layers: str) -> Context:
    return make_design(build_spec(cluster_file(f"edge: {{}}, {layers}", hosts="a"))).contexts[Member("app", "a")]


def explain(text: str, layers: str = NATIVE) -> str:
    return explain_failure(context_of(layers), text.splitlines())


@pytest.mark.parametrize(
    "line",
    [
        "KeyError: 'STRIPE_KEY'",
        "django.core.exceptions.ImproperlyConfigured: Set the STRIPE_KEY environment variable",
        "decouple.UndefinedValueError: STRIPE_KEY not found. Declare it as envvar or define a default value.",
        "/app/config/initializers/stripe.rb:1:in 'fetch': key not found: \"STRIPE_KEY\" (KeyError)",
        "error: Environment variable not found: STRIPE_KEY.",
        "Caused by: java.lang.IllegalArgumentException: Could not resolve placeholder 'STRIPE_KEY' in value",
        "** (RuntimeError) environment variable STRIPE_KEY is missing.",
        "2026/01/05 12:00:00 required key STRIPE_KEY missing value",
        'env: required environment variable "STRIPE_KEY" is not set',
        "Error: STRIPE_KEY environment variable is not set",
        "Error: Missing required environment variable: STRIPE_KEY",
        'TypeError: Configuration key "STRIPE_KEY" does not exist',
        "start.sh: line 3: STRIPE_KEY: unbound variable",
    ],
)
def test_a_missing_variable_is_named(line: str) -> None:
    assert "run holdfast secret set STRIPE_KEY --app app" in explain(f"Starting\n{line}\nWorker failed to boot.")


@pytest.mark.parametrize(
    ("text", "advice"),
    [
        ("ImproperlyConfigured: The SECRET_KEY setting must not be empty.", "`secrets: [SECRET_KEY]`"),
        ("Missing `secret_key_base` for 'production' environment, set this string", "`secrets: [SECRET_KEY_BASE]`"),
        ("Error: POSTGRES_URL environment variable is not set", '{POSTGRES_URL: "@@DATABASE_URL@@"}'),
        ("KeyError: 'REDIS_URL'", "add under `layers`: `cache: {}`"),
        ("Error: connect ECONNREFUSED 127.0.0.1:5432", "@@DATABASE_URL@@"),
        ('connection to server at "localhost" (::1), port 5432 failed: Connection refused', "@@DATABASE_URL@@"),
        ('on socket "/var/run/postgresql/.s.PGSQL.5432" failed: No such file or directory', "@@DATABASE_URL@@"),
        ('could not translate host name "db" to address: Name or service not known', "@@DATABASE_URL@@"),
        ("Error: P1001: Can't reach database server at `localhost:5432`", "@@DATABASE_URL@@"),
        ("dial tcp: lookup postgres on 10.0.2.3:53: no such host", "@@DATABASE_URL@@"),
        ('no pg_hba.conf entry for host "10.5.0.1", user "app", database "app", no encryption', "database_tls"),
        ("TypeError: connect() got an unexpected keyword argument 'ssl-ca'", "database_tls: false"),
        ("Error while switching to encrypted communication [rediss://127.0.0.1:5002]", "cache_tls: false"),
        ("Error: self-signed certificate in certificate chain", "NODE_EXTRA_CA_CERTS"),
        ("IndexEntry.body: (postgres.E005) 'django.contrib.postgres' must be in", "`database_scheme: postgres`"),
        ("NoSuchModuleError: Can't load plugin: sqlalchemy.dialects:postgres", "`database_scheme: postgresql`"),
        ('django.db.utils.ProgrammingError: relation "shop_item" does not exist', "`before_release: "),
        (f"OSError: [Errno 30] Read-only file system: '{RELEASE}/logs/app.log'", "files: [logs], writable: [logs]"),
        ("Error: EROFS: read-only file system, mkdir './uploads'", "files: [uploads], writable: [uploads]"),
        (f"Error: EROFS: read-only file system, mkdir '{RELEASE}/.next/cache'", "write to /var/lib/app"),
        (f"Read-only file system @ dir_s_mkdir - {RELEASE}/tmp/pids (Errno::EROFS)", "files: [tmp/pids]"),
        ("mkdir /var/log/shop: read-only file system", "have it write to /var/lib/app"),
        ("java.io.FileNotFoundException: logs/app.log (Read-only file system)", "files: [logs]"),
        ("OSError: [Errno 30] Read-only file system: 'app.log'", "its own folder, which is read-only"),
        (SOCKET.format("*:3000"), "requests go to 8000; add to the layer app: `port: 3000`"),
        (SOCKET.format("127.0.0.1:8000"), "only on localhost"),
        (SOCKET.format("[::1]:5173"), "only on localhost"),
    ],
)
def test_a_cause_comes_with_the_line_to_add(text: str, advice: str) -> None:
    assert advice in explain(text)


@pytest.mark.parametrize(
    ("text", "advice"),
    [
        ("KeyError: 'DATABASE_URL'", "has no database; add under `layers`: `database: {}`"),
        ("Error 111 connecting to localhost:6379. Connection refused.", '{REDIS_URL: "@@CACHE_URL@@"}'),
        ("Error: getaddrinfo ENOTFOUND redis", '{REDIS_URL: "@@CACHE_URL@@"}'),
        ("Error: EACCES: permission denied, mkdir '/app/data'", "may not write to /app/data"),
        (SOCKET.format("0.0.0.0:80"), "`port: 80`"),
    ],
)
def test_the_advice_fits_a_container_and_its_layers(text: str, advice: str) -> None:
    assert advice in explain(text, IMAGE)


@pytest.mark.parametrize(
    "text",
    [
        "KeyError: 'name'",
        "KeyError: 'DATABASE_URL'",
        "WARNING: SENTRY_DSN is not set, so errors are not reported",
        "ModuleNotFoundError: No module named 'shop'",
        'connection to server at "127.0.0.1", port 5000 failed: Connection refused',
        "Error: getaddrinfo ENOTFOUND api.example.org",
        SOCKET.format("10.5.0.1:8000") + "\n" + SOCKET.format("*:9090"),
    ],
)
def test_no_cause_is_invented(text: str) -> None:
    assert explain(text) == ""


def test_the_advice_for_a_folder_is_a_valid_cluster_file() -> None:
    option = explain("Error: EROFS: read-only file system, mkdir 'var/cache'").split("`")[1]
    assert context_of(f"app: {{source: web, command: serve, {option}}}").options.writable == ("var/cache",)


@pytest.mark.parametrize(
    ("body", "summary"),
    [
        ('{"status":"error","message":"no database","details":{"a":1}}', "no database"),
        ('{"checks": [1]}', "a JSON document"),
        ("<!DOCTYPE html>\n<html><head><title>Server\n Error (500)</title>", "Server Error (500)"),
    ],
)
def test_a_failed_health_check_quotes_no_markup(body: str, summary: str) -> None:
    reading = read_health({"status": 500, "headers": {}, "body": body}, "shop.example.org", "/up")
    assert reading.reason == f"its health path /up answers 500: {summary}"


def test_a_log_line_in_json_is_shown_as_its_message() -> None:
    line = '{"level":60,"err":{"type":"Error","message":"connect ECONNREFUSED","stack":"…"},"msg":"no start"}'
    assert without_json(line) == "no start: connect ECONNREFUSED"
    assert without_json("{not JSON") == "{not JSON"


def test_a_gate_shows_the_applications_own_lines_and_the_cause(monkeypatch: pytest.MonkeyPatch) -> None:
    async def journal(host, *_arguments):
        own = ('{"msg": "using hunter2"}', "Error: no luck", *(f"    at run (a.js:{n}:1)" for n in range(20)))
        restarts = ["app.service: Scheduled restart job, restart counter is at 7."] * 20
        units_and_texts = [*(("app.service", text) for text in own), *(("systemd", text) for text in restarts)]
        return tuple(LogLine(EPOCH, host, unit, 6, text) for unit, text in units_and_texts)

    monkeypatch.setattr(gate, "search_journal", journal)
    design = make_design(build_spec(cluster_file(f"edge: {{}}, {NATIVE}", hosts="a")))
    wire = FakeWire("a", lambda *_: Output(0, SOCKET.format("*:3000")))
    ctx = RunContext(design, Fleet({"a": wire}, {}), {}, "", Path, print, 2.0, {"hunter2": "key"})
    pending = {Member("app", "a"): Reading(State.DOWN, reason="refused")}
    _, _, first, second, error, cause = asyncio.run(gate._explain_timeout(ctx, pending, "late")).splitlines()
    assert (first[9:], second[9:], error) == (
        "using @@key@@",
        "Error: no luck",
        "last error of app@a: Error: no luck",
    )
    assert cause.startswith("likely cause: it listens on port 3000")


def test_a_gate_explains_a_crash_loop_once_while_it_waits(monkeypatch: pytest.MonkeyPatch) -> None:
    texts = (
        "OSError: [Errno 30] Read-only file system: 'logs'",
        "[2027-01-09 01:26:01 +0000] [137] [ERROR] Worker (pid:139) exited with code 3",
        "[2027-01-09 01:26:01 +0000] [137] [ERROR] Shutting down: Master",
        "[2027-01-09 01:26:01 +0000] [137] [ERROR] Reason: Worker failed to boot.",
    )
    readings = iter([Reading(State.DOWN, reason=reason) for reason in ("refused", "reset") * 4] + [Reading(State.OK)])

    async def journal(host, *_arguments):
        old = LogLine(datetime.now(UTC) - timedelta(seconds=40), host, "app.service", 6, "FATAL: the old release")
        times = (datetime.now(UTC) + timedelta(seconds=seconds) for seconds in count(10))
        return (old, *(LogLine(next(times), host, "app.service", 6, text) for text in texts))

    async def observe(_ctx, members):
        return dict.fromkeys(members, next(readings))

    monkeypatch.setattr(gate, "search_journal", journal)
    monkeypatch.setattr(gate, "observe_members", observe)
    monkeypatch.setattr(gate, "EXPLAIN_AFTER_S", 0.05)
    design, events = make_design(build_spec(cluster_file(f"edge: {{}}, {NATIVE}", hosts="a"))), []
    fleet = Fleet({"a": FakeWire("a", lambda *_: Output(0, ""))}, {})
    asyncio.run(gate.wait_for(RunContext(design, fleet, {}, "", Path, events.append, 60.0, {}), [Member("app", "a")]))
    lasting = [event.text.partition("  ")[0] for event in events if not event.is_progress]
    error, cause = (text for text in lasting if not text.startswith("waiting"))
    assert error == f"last error of app@a: {texts[0]}"
    assert cause.startswith("likely cause: it writes to logs")
    assert lasting.count("waiting for app@a (refused)") + lasting.count("waiting for app@a (reset)") <= 3


@pytest.mark.parametrize(
    ("headers", "is_loop"),
    [
        ({"location": "https://shop.test/robots.txt"}, True),
        ({"location": "https://shop.test/robots.txt", "set-cookie": "seen=1"}, False),
        ({"location": "https://shop.test/login"}, False),
    ],
)
def test_an_open_port_is_not_enough_if_every_page_redirects_to_itself(headers, is_loop):
    reading = read_health(
        {"status": 301, "headers": headers, "body": ""}, "shop.test", "/robots.txt", any_status=True
    )
    assert ("X-Forwarded-Proto" in reading.reason) == is_loop
