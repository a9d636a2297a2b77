"""What the drills of two sites forgive, and what `check` says of such a file."""

import pytest

from holdfast.common.verdict import Verdict
from holdfast.config.errors import SpecError
from holdfast.config.options.promises import SitePromises
from holdfast.features.check.failures import find_smallest_remedy
from holdfast.features.sites.findings import site_findings
from holdfast.testing.drills.check.lost_tail import without_tail
from holdfast.testing.drills.check.values import LedgerHistory
from holdfast.testing.drills.check.writes import check_ledger
from holdfast.testing.drills.faults.catalogue import scenarios
from holdfast.testing.drills.judgement import judge_recovery_point
from tests.support.cluster_files import build_design, build_spec
from tests.support.histories import ledger, read, write
from tests.support.sites import FILE, design

GONE_S = 10.0
WRITES = (write("a", 1, 2), write("b", 7, 7.5), write("c", 8, 8.5), write("d", 9.5, 20))


def broken(history: LedgerHistory) -> set[str]:
    return {each.rule for each in check_ledger(without_tail(history, GONE_S)) if each.verdict is Verdict.BROKEN}


@pytest.mark.parametrize(
    ("final", "measured", "verdict"),
    [
        ("abcd", "0.00 s, 0 lost of 4", Verdict.KEPT),
        ("ad", "1.50 s, 2 lost of 4", Verdict.KEPT),
        ("bcd", "7.50 s, 1 lost of 4", Verdict.BROKEN),
    ],
)
def test_the_oldest_lost_write_sets_the_recovery_point(final: str, measured: str, verdict: Verdict) -> None:
    history = ledger(*WRITES, read("abc", 9, 9.1), final=final)
    (promise,) = judge_recovery_point([history], GONE_S, 5.0, Verdict.KEPT)
    assert (promise.measured, promise.verdict, broken(history)) == (measured, verdict, set())


def test_nothing_else_is_forgiven() -> None:
    assert "lost" in broken(ledger(*WRITES, final="abc"))
    assert "duplicated" in broken(ledger(*WRITES, final="aad"))
    assert "phantom" in broken(ledger(*WRITES, read("abcd", 30, 31), final="ad"))
    assert "lost" in broken(LedgerHistory(WRITES, (), {"old": tuple("abcd"), "new": tuple("ad")}))


@pytest.mark.slow
def test_the_promise_for_sites_needs_sites() -> None:
    promise = "promises: {site: {rto: 2m}}"
    assert build_spec(FILE + promise).site_promises == SitePromises(120, 5)
    with pytest.raises(SpecError, match="needs a second site"):
        build_spec("name: x\nhosts: {a: 10.0.0.1}\nlayers: {cache: {}}\n" + promise)


@pytest.mark.slow
def test_check_names_what_each_site_lacks() -> None:
    said = "\n".join(f"{each.location}: {each.message}" for each in site_findings(design()))
    assert "has no backups" not in said
    assert "site south: one server" in said
    assert "site north: one server" not in said
    assert "5432/tcp" in said
    assert "2379" not in said
    assert "has no backups" not in str(list(site_findings(build_design(FILE + "  backup: {}"))))
    assert find_smallest_remedy(design().spec) == ""


@pytest.mark.slow
@pytest.mark.parametrize("engine", ["postgres", "galera"])
def test_a_second_site_adds_three_drills(engine: str) -> None:
    made = build_design(FILE.replace("database: {", f"database: {{engine: {engine}, "))
    assert engine in made.components
    assert {"site-switch", "site-lost", "site-cut", "leader-crash"} <= {each.name for each in scenarios(made)}
