"""The audit: what it makes of servers' answers, and what a report holds of a stranger's words."""

import json
import zlib
from dataclasses import replace
from datetime import timedelta
from typing import Any

import pytest

from holdfast.cli.documents.html import markdown_to_html
from holdfast.common.debian import STABLE
from holdfast.common.finding import Finding, Severity
from holdfast.core.design.design import Design
from holdfast.features.audit import access, packages, ports
from holdfast.features.audit.lists import EXPLOITED_FILE, VulnerabilityLists
from holdfast.features.audit.output import audit_lines, audit_markdown, audit_page
from holdfast.features.audit.tracker import Vulnerability, read_exploited, read_vulnerabilities
from holdfast.features.audit.types import (
    SERVERS_CHECK,
    Audit,
    Check,
    IncompleteCheck,
    compare_with_previous,
    make_finding,
    rank_findings,
)
from holdfast.features.audit.versions import version_sort_key
from tests.support.audit import KEY, NOW, TRACKER, facts, packed
from tests.support.cluster_files import build_design, example_design
from tests.support.views import shown

LISTS = VulnerabilityLists(
    read_vulnerabilities(packed(TRACKER)), frozenset(), {STABLE.codename: NOW, EXPLOITED_FILE: NOW}
)


@pytest.fixture(scope="module")
def design() -> Design:
    return example_design()


# As `dpkg --compare-versions` has them.
@pytest.mark.parametrize(
    ("lower", "higher"),
    [
        ("1.0~rc1", "1.0"),
        ("1.0", "1.0-1"),
        ("1.0-1~deb13u1", "1.0-1"),
        ("1.0-1", "1.0-1+deb13u1"),
        ("1.0-1+deb13u2", "1.0-1+deb13u2+lab1"),
        ("9", "10"),
        ("10", "1:0.1"),
        ("1.0a", "1.0.1"),
        ("1.0-1", "1.0-1.1"),
    ],
)
def test_versions_have_debians_order(lower: str, higher: str) -> None:
    assert version_sort_key(lower) < version_sort_key(higher)
    assert version_sort_key("1.0") == version_sort_key("1.0-0") == version_sort_key("1.00")
    assert version_sort_key("1.0-0~rc1") < version_sort_key("1.0-0")


def test_a_vulnerability_is_there_until_a_version_of_its_own_release_mends_it() -> None:
    vulnerability = LISTS.vulnerabilities["openssl"][0]
    versions = ("3.5.4-1~deb13u1", "3.5.4-1~deb13u2", "3.5.4-1~deb13u3", "3.0.18-1~deb12u1", "3.5.3-1", "3.5.5-1")
    assert [vulnerability.affects(each) for each in versions] == [True, False, False, False, True, False]
    assert LISTS.vulnerabilities["hello"] == (Vulnerability("CVE-2026-3", "", (), has_update=False),)


@pytest.mark.parametrize("data", [b"", b"<html>", zlib.compress(b"VERSION 2\n"), zlib.compress(b"VERSION 1\n\n\n")])
def test_what_is_no_list_of_vulnerabilities_is_refused(data: bytes) -> None:
    with pytest.raises(ValueError, match="it "):
        read_vulnerabilities(data)
    with pytest.raises(ValueError, match="not a catalogue"):
        read_exploited(data or b'{"vulnerabilities": 3}')


def test_an_old_package_is_found_by_its_vulnerabilities() -> None:
    found = list(packages.judge_packages("a", facts(), LISTS))
    assert [(each.subject, each.severity) for each in found] == [("openssl", Severity.MEDIUM)]
    assert "CVE-2026-1, CVE-2026-2" in found[0].evidence
    used = replace(
        LISTS, exploited_names=read_exploited(json.dumps({"vulnerabilities": [{"cveID": "CVE-2026-3"}]}).encode())
    )
    found = list(packages.judge_packages("a", facts(), used))
    assert {each.subject: each.severity for each in found}["hello"] is Severity.CRITICAL


def test_an_old_package_is_found_by_its_update() -> None:
    lines = (
        "Inst libssl3t64 [3.5.4-1~deb13u1] (3.5.4-1~deb13u2 Debian-Security:13/stable-security [amd64])",
        "Inst hello [2.10-5+b1] (2.10-6 Debian:13.8/stable [amd64]) []",
    )
    found = list(packages.judge_packages("a", facts(updates=lines, debians=["other"]), VulnerabilityLists()))
    assert [(each.subject, each.severity) for each in found] == [
        ("libssl3t64", Severity.MEDIUM),
        ("other updates", Severity.LOW),
    ]


def test_a_package_from_elsewhere_is_found() -> None:
    found = list(packages.judge_packages("a", facts(debians=["libssl3t64"]), VulnerabilityLists()))
    assert [(each.check, each.subject) for each in found] == [(packages.THIRD_PARTY_CHECK, "hello")]


def test_what_was_not_fetched_is_unknown_since_its_day() -> None:
    old = replace(LISTS, dates={STABLE.codename: NOW - timedelta(days=9)}, errors={STABLE.codename: "no way"})
    said = packages.summarize_checks({"a": facts(lists_s=0.0, debians=[])}, old, NOW)
    unknown = [each.reason for each in said if isinstance(each, IncompleteCheck)]
    assert unknown[0] == "the list of vulnerabilities: unknown since 2026-12-15 (no way)"
    assert unknown[1] == "the list of exploited vulnerabilities: unknown"
    assert [why.partition(" (")[0] for why in unknown[2:]] == [
        "available updates: unknown",
        "origins of packages: unknown",
    ]


def test_the_design_knows_its_secret_files(design: Design) -> None:
    wanted = access.secret_files(design, "a")
    assert wanted
    assert all(not each.mode & 0o007 for each in wanted.values())
    path, part = next(iter(wanted.items()))
    for mode, opened, severity in ((0o644, True, Severity.HIGH), (part.mode | 0o020, False, Severity.MEDIUM)):
        answer = facts(secrets={path: {"owner": part.owner, "mode": mode, "open": opened}}, open_keys=["/etc/x.key"])
        found = {each.subject: each.severity for each in access.judge_access("a", answer, wanted)}
        assert found == {path: severity, "/etc/x.key": Severity.HIGH}
    as_made = facts(secrets={path: {"owner": part.owner, "mode": part.mode, "open": False}})
    assert list(access.judge_access("a", as_made, wanted)) == []


def test_weak_ways_to_log_in_are_found() -> None:
    weak = KEY | {"kind": "ssh-rsa", "bits": 1024, "fingerprint": "SHA256:weak"}
    accounts = [
        {"user": "toor", "uid": 0, "password": False, "no_password": False, "keys": []},
        {"user": "guest", "uid": 1000, "password": True, "no_password": True, "keys": [weak]},
    ]
    answer = facts(accounts=accounts, ssh={"passwordauthentication": "yes"})
    found = [each.subject for each in access.judge_access("a", answer, {})]
    assert found == ["toor", "password of guest", "SHA256:weak", "passwords"]
    logins = access.list_logins({"a": facts(), "b": facts()})
    assert [(each.user, each.hosts) for each in logins] == [("root", ("a", "b"))]


def tried(design: Design, more: dict[str, set[tuple[str, int]]]) -> ports.PortScan:
    """All ports of the design are open, and more from some places."""
    sources = ("", "a", "b", "c")
    return ports.PortScan(
        {}, {each: ports.expected_targets(design, each) | more.get(each, set()) for each in sources}
    )


def test_a_port_without_a_need_is_found_from_everywhere(design: Design) -> None:
    heard = {host: facts().listeners for host in "abc"}
    assert ports.judge_ports(design, heard, tried(design, {})) == ()
    a, b = design.spec.host("a").address, design.spec.host("b").address
    heard["c"] = facts(listening=[{"protocol": "tcp", "port": 9999, "program": "nc"}]).listeners
    vip = str(design.spec.edge.vip)
    found = ports.judge_ports(
        design, heard, tried(design, {"": {(a, 8888), (vip, 8888)}, "c": {(b, 7777), (a, 8888)}})
    )
    assert {(*each.hosts, each.subject): each.severity for each in found} == {
        ("a", "8888/tcp"): Severity.HIGH,
        ("b", "7777/tcp"): Severity.MEDIUM,
        ("c", "9999/tcp"): Severity.LOW,
    }


def test_a_port_for_load_balancers_must_take_nobody_else() -> None:
    edge = "{proxy_protocol: true, trusted_proxies: [10.5.0.8/29, 'fd00::/64']}"
    layers = f"{{edge: {edge}, app: {{source: app, command: x}}}}"
    text = f"name: shop\nhosts: {{a: 10.5.0.1, b: 10.5.0.2, c: 10.5.0.10}}\nlayers: {layers}\n"
    design = build_design(text)

    def found(source: str, here: str = "192.0.2.1") -> list[Severity]:
        taken = ports.PortScan({}, {source: frozenset({("10.5.0.1", 7443)})}, frozenset({here}))
        return [each.severity for each in ports.judge_ports(design, {}, taken)]

    assert (found(""), found("b")) == ([Severity.HIGH], [Severity.MEDIUM])
    assert found("c") == found("", here="10.5.0.9") == []


def test_the_floating_address_shows_only_what_is_for_everybody(design: Design) -> None:
    vip = design.spec.edge.vip
    assert {port for address, port in ports.expected_targets(design, "a") if address == vip} == {22, 80, 443}


def test_ports_that_take_anybody_for_a_member_are_spared(design: Design) -> None:
    flow = next(each for each in design.flows if each.source and each.protocol == "tcp")
    address = design.spec.host(flow.target).address
    for transient in (False, True):
        flows = tuple(replace(each, transient=transient) if each == flow else each for each in design.flows)
        targets = ports.scan_targets(replace(design, flows=flows), {"a": {22}, "b": set(), "c": set()})
        assert all(((address, flow.port) in targets[each]) is not transient for each in ("", flow.source))


FINDING = make_finding("x", "one", Severity.HIGH, "what", "evidence", "remedy", "a")


def an_audit(*findings: Finding, **more: Any) -> Audit:
    made = Audit("shop", "1.0", "d" * 64, NOW.isoformat(), (Check("x", "all"),), rank_findings(findings), (), ())
    return replace(made, **more)


def test_the_same_finding_on_several_hosts_is_told_once() -> None:
    low = replace(FINDING, severity=Severity.LOW)
    assert rank_findings([low, FINDING, replace(FINDING, hosts=("b",))]) == (replace(FINDING, hosts=("a", "b")), low)


def test_changes_since_the_last_audit_are_told() -> None:
    other = replace(FINDING, subject="two", hosts=("a", "b"))
    former = json.loads(json.dumps(an_audit(FINDING, other).as_json()))
    now = compare_with_previous(an_audit(replace(FINDING, hosts=("a", "c"))), former)
    assert (now.new_findings, now.resolved_findings) == ((replace(FINDING, hosts=("c",)),), (other,))
    silent = compare_with_previous(
        replace(an_audit(), incomplete_checks=(IncompleteCheck(SERVERS_CHECK, "off", ("a",)),)), former
    )
    assert silent.resolved_findings == (replace(other, hosts=("b",)),), (
        "of a server that is silent nobody can say that"
    )
    assert compare_with_previous(an_audit(FINDING), {}).previous_audit_at == ""


def test_an_answer_that_is_none_is_refused() -> None:
    with pytest.raises(ValueError, match="packages"):
        facts(packages=[{"source": 3}])


def test_words_of_a_server_stay_words() -> None:
    evil = "<script>alert(1)</script> | [x](javascript:1) ![i](http://x/) \x1b[31m"
    audit = an_audit(replace(FINDING, message=evil, evidence=evil))
    audit = replace(audit, incomplete_checks=(IncompleteCheck("x", evil, ("a",)),))
    for made in (audit_page(audit), markdown_to_html([audit_markdown(audit)])):
        assert "<script" not in made
        assert "<a " not in made
        assert "<img" not in made
        assert made.count("alert(1)") == 3
    assert "\x1b[31m" not in shown(audit_lines(audit)) + audit_markdown(audit)
