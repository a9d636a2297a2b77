"""Identities: what a host may use is what its members need, and whoever lets somebody in asks for just that."""

import re

import pytest

from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import Certificate, File, values_in
from holdfast.core.design.design import Design
from tests.support.cluster_files import build_design
from tests.support.layouts import files

# Three servers with databases, one with an application only, and one that keeps backups; every kind of layer.
TEXT = """\
name: office
hosts: {a: 10.5.0.1, b: 10.5.0.2, c: 10.5.0.3, d: 10.5.0.4, e: 10.5.0.5}
layers:
  edge: {vip: 10.5.0.100, hosts: [a, b]}
  shop: {kind: app, domains: [shop.example.org], source: shop, command: shop, hosts: [a, b], files: [uploads],
         database: database, workers: {mail: {command: mail, single: true}}}
  news: {kind: app, domains: [news.example.org], source: news, command: news, hosts: [d], database: newsdb}
  database: {hosts: [a, b, c]}
  newsdb: {kind: database, hosts: [a, b]}
  cache: {hosts: [a, b, c]}
  pages: {kind: cache, engine: memcached, hosts: [a, b], mutual_trust: true, unencrypted: true}
  backup: {to: [{hosts: [e]}]}
  logs: {hosts: [a, b]}
  metrics: {hosts: [b, c]}
promises: {durability: availability}
"""
# Where engines name the file of those whom they let in.
TRUST = re.compile(
    r"(?:TRUSTED_CA_FILE=|^  cafile: |tls-server-ca-file=|,cafile=|client_ca_file: |^ +bind .+ ca-file )([^\s,]+)",
    re.M,
)


@pytest.fixture(scope="module")
def design() -> Design:
    return build_design(TEXT)


def test_a_host_has_identities_for_what_its_members_need_only(design: Design) -> None:
    held = {
        member.host: {part.purpose for part in design.parts[member] if isinstance(part, Certificate) and part.purpose}
        for member in design.members_of("pki")
    }
    assert held == {
        "a": {"archive", "dcs", "lock", "metrics", "modes", "patch", "saved-files", "sql"},
        "b": {"archive", "dcs", "lock", "metrics", "modes", "patch", "saved-files", "sql"},
        "c": {"archive", "dcs", "lock", "metrics", "patch", "sql"},
        "d": {"patch"},
        "e": {"archive", "patch", "saved-files"},
    }


@pytest.mark.slow
def test_whoever_lets_somebody_in_trusts_the_authority_of_one_purpose(design: Design) -> None:
    trusted = {
        (member.component, *values_in(files(design)[member.host][path].content))
        for member, parts in design.parts.items()
        for part in parts
        if isinstance(part, File)
        for path in TRUST.findall(part.content)
    }
    assert trusted == {
        ("etcd", "pki/ca/dcs.crt"),
        ("haproxy", "pki/ca/metrics.crt"),
        ("newsdb", "pki/ca/sql.crt"),
        ("pgbackrest", "pki/ca/archive.crt"),
        ("postgres", "pki/ca/sql.crt"),
        ("prometheus", "pki/ca/metrics.crt"),
        ("restic", "pki/ca/saved-files.crt"),
    }


def test_a_key_is_with_those_who_need_it_and_readable_by_nobody_else(design: Design) -> None:
    purposes = {f"{each.name}.key": each.purpose for each in design.certificates() if each.purpose}
    for member, parts in design.parts.items():
        for part in [each for each in parts if isinstance(each, File)]:
            for name in values_in(part.content) & purposes.keys():
                # The patcher takes its lock as the member of the dcs that runs on its own host.
                is_borrowed = (member.component, purposes[name]) == ("patcher", "dcs")
                owner = Member("etcd", member.host) if is_borrowed else member
                assert purposes[name] in design.declarations[owner].identities, f"{member.name} has {name}"
                assert name.endswith(f"/{member.host}.key")
                assert part.mode == 0o600, part.path


def test_a_host_reaches_the_backups_of_its_own_databases_only(design: Design) -> None:
    def let_in(host: str) -> set[str]:
        found = files(design)[host]
        path = "/etc/pgbackrest/repository.conf" if host == "e" else "/etc/pgbackrest/pgbackrest.conf"
        return set(re.findall(r"^tls-server-auth=(.+)", found[path].content, re.M))

    both = "newsdb,postgres"
    assert let_in("e") == {f"a={both}", f"b={both}", "c=postgres", f"e={both}"}
    assert let_in("c") == {"a=postgres", "b=postgres", "c=postgres", "e=postgres"}
