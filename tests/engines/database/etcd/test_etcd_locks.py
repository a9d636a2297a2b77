"""Who may use etcd, and what its lock broker refuses to all others."""

import json
from contextlib import suppress
from pathlib import Path

import pytest

from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import Effect, File
from holdfast.core.design.design import Design, weaknesses
from holdfast.engines.database.etcd.service.locks import (
    WRITE_BURST,
    WRITES_PER_S,
    Broker,
    RateLimit,
    RefusedError,
    Request,
)
from holdfast.host.dcs import DcsError
from tests.support.layouts import files
from tests.support.workers import design

JOB = ", schedule: {x: {command: x, at: hourly}}"
TEXT = f"""\
name: shop
hosts: {{a: 10.5.0.1, b: 10.5.0.2, c: 10.5.0.3, d: 10.5.0.4, e: 10.5.0.5}}
patch: {{every: "03:00"}}
layers:
  edge: {{vip: 10.5.0.100, hosts: [d, e]}}
  app: {{domains: [a.example.org], source: x, command: x, hosts: [d]{JOB}}}
  news: {{kind: app, domains: [b.example.org], source: x, command: x, hosts: [e]{JOB}}}
  database: {{hosts: [a, b, c], early_failover: true}}
  metrics: {{hosts: [d, e]}}
"""
SETTINGS = "/etc/etcd/locks/settings.json"

ON_TWO_HOSTS = TEXT.replace("[a, b, c], early_failover: true", "[a, b]") + "promises: {durability: availability}\n"


@pytest.fixture(scope="module")
def made() -> Design:
    return design(TEXT)


def test_only_hosts_of_databases_have_a_key_or_a_way_to_etcd(made: Design) -> None:
    assert {each.common_name for each in made.certificates() if each.purpose == "dcs"} == {*"abc"}
    assert {each.source for each in made.flows if each.port in (2379, 2380)} == {*"abc"}


def test_a_member_without_a_database_can_ask_the_others_to_let_it_in() -> None:
    flows = design(ON_TWO_HOSTS).flows
    assert {each.target for each in flows if (each.source, each.port) == ("c", 2379)} == {*"ab"}


def test_locks_are_where_guards_of_former_versions_take_them(made: Design) -> None:
    locks = json.loads(files(made)["a"][SETTINGS].content)["locks"]
    assert [each["prefix"] for each in locks.values()] == [
        "/holdfast-single/shop/app",
        "/holdfast-single/shop/app-news",
    ]


def test_a_release_can_bring_the_first_job_of_an_application(made: Design) -> None:
    member = Member("etcd", "a")
    (changed,) = set(made.parts[member]) - set(design(TEXT.replace(JOB, "", 1)).parts[member])
    assert isinstance(changed, File)
    assert changed.effect is Effect.NONE


@pytest.mark.parametrize(
    ("path", "request_", "error"),
    [
        # Allowed; there is no etcd here.
        ("/take", Request("app", lease_s=10), DcsError),
        ("/take", Request("news", lease_s=10), RefusedError),
        ("/take", Request("app", lease_s=10**6), RefusedError),
        ("/write", Request("app", name="host"), RefusedError),
        ("/v3/kv/put", Request("app"), RefusedError),
    ],
)
def test_a_host_gets_its_own_lock_only(
    made: Design, tmp_path: Path, path: str, request_: Request, error: type[Exception]
) -> None:
    (tmp_path / "settings").write_text(files(made)["a"][SETTINGS].content.replace("/etc/etcd", str(tmp_path)))
    with pytest.raises(error):
        Broker(tmp_path / "settings", tmp_path).answer(["10.5.0.4", "127.0.0.1"], path, request_)


@pytest.mark.slow
def test_a_flood_of_writes_is_limited_for_its_host_alone() -> None:
    limit, passed = RateLimit(Path("/proc/unwritable")), 0
    for tick in range(10_000):
        with suppress(RefusedError):
            limit.spend("d", tick / 100)
            passed += 1
    assert passed == pytest.approx(WRITE_BURST + 100 * WRITES_PER_S, abs=1)
    limit.spend("e", 99.99)


@pytest.mark.slow
def test_a_restart_refills_no_bucket_and_empties_none(tmp_path: Path) -> None:
    for host in "de":
        limit = RateLimit(tmp_path / "notes")
        for tick in range(WRITE_BURST):
            limit.spend(host, tick / 10_000)
        with pytest.raises(RefusedError):
            RateLimit(tmp_path / "notes").spend(host, 0.1)


def test_check_names_a_tie_breaker_on_a_host_of_applications(made: Design) -> None:
    def found(one: Design) -> list[str]:
        return [
            each.message.partition(" can ")[0] for each in weaknesses(one.spec) if "member of etcd" in each.message
        ]

    assert found(made) == []
    two = ON_TWO_HOSTS.replace("c: 10.5.0.3, ", "")
    assert found(design(two)) == ["root on d"]
