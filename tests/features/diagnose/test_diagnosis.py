"""What an outage was, from lines that were recorded while drills ran."""

from datetime import UTC, datetime, timedelta

import pytest

from holdfast.core.contract.hooks.diagnosis import Verdict
from holdfast.core.contract.hooks.logs import LogLine
from holdfast.core.registry import registry
from holdfast.features.diagnose.outage import diagnose

BEGUN = datetime(2026, 12, 23, 20, 18, 30, tzinfo=UTC)
SYMPTOMS = [symptom for engine in registry().values() for symptom in engine.diagnostics.symptoms]


def told_by(found: list[LogLine], near: datetime = BEGUN) -> Verdict:
    return diagnose(found, SYMPTOMS, near)


def lines(*texts: str) -> list[LogLine]:
    """Lines written as ``SECONDS HOST UNIT TEXT``."""
    found = []
    for text in texts:
        at, host, unit, words = text.split(" ", 3)
        found.append(LogLine(BEGUN + timedelta(seconds=float(at)), host, f"{unit}.service", 6, words))
    return found


POWER_CUT = lines(
    "0.1 a patroni INFO: no action. I am (a), the leader with the lock",
    "1.2 b haproxy Server host_a/a is DOWN, reason: Layer4 timeout, check duration: 200ms.",
    "1.3 c haproxy Server host_a/a is DOWN, reason: Layer4 timeout, check duration: 200ms.",
    "2.0 b haproxy backend sql_leader has no server available!",
    "2.1 c patroni INFO: promoted self to leader by acquiring session lock",
    "2.5 b nginx POST shop/api/orders 503 in 1.5 s for 10.0.0.1",
    "2.6 b nginx POST shop/api/orders 503 in 1.6 s for 10.0.0.1",
    "45.0 a systemd-journald Journal started",
)
CUT_OFF = lines(
    "0.0 a haproxy Server host_c/c is DOWN, reason: Layer4 timeout, check duration: 200ms.",
    "0.1 b haproxy Server host_c/c is DOWN, reason: Layer4 timeout, check duration: 200ms.",
    "0.1 c haproxy Server host_a/a is DOWN, reason: Layer4 timeout, check duration: 200ms.",
    "0.1 c haproxy Server host_b/b is DOWN, reason: Layer4 timeout, check duration: 200ms.",
    "0.9 c haproxy backend sql_leader has no server available!",
    "2.0 a patroni INFO: promoted self to leader by acquiring session lock",
    "9.0 c patroni INFO: demoting self because the dcs is out of reach",
)
FROZEN = lines(
    "0.0 b app INFO fine",
    "1.0 a haproxy Server host_b/b is DOWN, reason: Layer4 timeout, check duration: 200ms.",
    "1.1 c haproxy Server host_b/b is DOWN, reason: Layer4 timeout, check duration: 200ms.",
    "31.0 b app INFO fine",
)


@pytest.mark.parametrize(
    ("found", "first"),
    [
        (POWER_CUT, "a went down without warning (power loss or kernel crash), and started again at 20:19:15"),
        (CUT_OFF, "c kept running but could not reach the other hosts: its network failed"),
        (FROZEN, "b was frozen for 31 s, then resumed"),
        (POWER_CUT[:-1], "a has been silent since then: it is off or unreachable"),
        (
            lines(
                "0 a app app.service: Main process exited, code=killed, status=9/KILL",
                "0.2 a haproxy backend here_app has no server available!",
            ),
            "app.service on a was killed (signal KILL)",
        ),
        (
            lines(
                "0 c holdfast-watch the database (process 7) has answered no new connection for 6 s: killing it",
                "0.4 c patroni INFO: Primary crashed. Failing over.",
            ),
            "PostgreSQL on c accepted connections but did not answer",
        ),
        (
            lines("0 c haproxy Server here_app/first is DOWN, reason: Layer7 timeout, check duration: 900ms."),
            "the application on c accepts requests",
        ),
        (
            lines(
                "0 b prometheus-members haproxy is degraded: no database leader is reachable",
                "1 b prometheus-members base is degraded: the disk of / is full: 1 MB left (100 % of its space, 2 %)",
            ),
            "the disk of b is full",
        ),
    ],
)
def test_an_outage_is_told_by_where_it_began(found: list[LogLine], first: str) -> None:
    told = told_by(found).cause
    assert told
    assert told.summary.startswith(first)


def test_what_followed_and_what_customers_noticed_is_told_apart() -> None:
    told = told_by(POWER_CUT)
    assert told.of_kind("failure") == []
    assert [each.summary for each in told.of_kind("consequence")] == [
        "applications on b could not reach a writable database",
        "c leads the database",
    ]
    assert [(each.summary, each.count) for each in told.of_kind("noticed")] == [("requests that failed with 503", 2)]


def test_a_full_disk_is_blamed_only_on_its_own_host() -> None:
    error = 'ERROR:  could not write to file "base/pgsql_tmp/pgsql_tmp7.0": No space left on device'
    diagnosis = told_by(
        lines(
            "0 a files 0-uploads-client-1: remote operation failed. [{errno=28}, {error=No space left on device}]",
            f"1 c app {error}",
            f"2 b patroni [7] app@app 10.0.0.3 {error}",
            "3 c holdfast-patch waiting for base@b: the disk of / is full: 1 MB left",
        )
    )
    events = (diagnosis.cause, *diagnosis.of_kind("failure"))
    assert [event.summary for event in events if event and "is full" in event.summary] == ["the disk of b is full"]


def test_nothing_is_told_of_a_cluster_that_is_well() -> None:
    well = lines(
        "0 a patroni INFO: no action. I am (a), the leader with the lock",
        "1 b nginx GET shop/ 200 in 0.010 s for 10.0.0.1",
        "2 c app app.service: Main process exited, code=exited, status=0/SUCCESS",
        "3 c systemd-journald Journal stopped",
        "3.2 c systemd-journald Journal started",
    )
    assert told_by(well).cause is None


def test_of_several_outages_the_nearest_is_told() -> None:
    earlier = lines("-600 b app app.service: Main process exited, code=killed, status=9/KILL")
    for near, host in ((BEGUN, "c"), (BEGUN - timedelta(seconds=500), "b")):
        told = told_by([*earlier, *CUT_OFF], near).cause
        assert told
        assert told.hosts == (host,)


def test_the_first_boot_of_a_server_is_no_outage() -> None:
    first = lines("0 a systemd-journald Journal started", "30 a app INFO fine")
    assert told_by(first).cause is None


def test_a_second_failure_soon_after_the_first_is_one_of_its_own() -> None:
    killed = "app.service: Main process exited, code=killed, status=9/KILL"
    both = lines(f"0 a app {killed}", "2 a haproxy backend here_app has no server available!", f"25 c app {killed}")
    for near_s, host in ((1, "a"), (24, "c")):
        told = told_by(both, BEGUN + timedelta(seconds=near_s))
        assert told.cause
        assert (told.cause.hosts, told.of_kind("failure")) == ((host,), [])
