"""Identities: what a host may use is what its members need, and whoever lets somebody in asks for just that."""

import json
import re
from dataclasses import replace
from pathlib import Path

import pytest

from holdfast.design.design import Design, make_design
from holdfast.model.component import Context
from holdfast.model.contract import Component
from holdfast.model.parts import Certificate, Effect, File, Part, value, values_in
from holdfast.runner.authority import CertifiedKey, now
from holdfast.runner.vault import Vault
from tests.support.cluster_files import build_design
from tests.support.fake_cluster import Lab
from tests.support.layouts import files
from tests.support.tls import accepts
from tests.support.toy_engines import STORE, TOYS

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
  pages: {kind: cache, engine: memcached, hosts: [a, b]}
  backup: {to: [{hosts: [e]}]}
  logs: {hosts: [a, b]}
  metrics: {hosts: [b, c]}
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
        for member in design.of("pki")
    }
    assert held == {
        "a": {"archive", "dcs", "lock", "metrics", "patch", "saved-files", "sql"},
        "b": {"archive", "dcs", "lock", "metrics", "patch", "saved-files", "sql"},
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
                assert purposes[name] in design.declarations[member].identities, f"{member.name} has {name}"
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


# A cluster of an earlier version, in which one authority was good for everything


def _parts(context: Context) -> tuple[Part, ...]:
    host = context.host
    own = Certificate(f"pki/sql/{host.name}", host.name, (host.name,), (host.address,), "sql")
    trust = File("/etc/store.trust", value("pki/ca/sql.crt"), unit="store.service", effect=Effect.RESTART)
    return (*STORE.build(context), own, trust)


NEW: dict[str, Component] = TOYS | {"store": replace(STORE, build=_parts)}


def earlier(lab: Lab) -> None:
    """Set the toy cluster up, and take from its vault what earlier versions did not have."""
    lab.roles(a="standby", b="standby", c="standby")
    lab.apply()
    path = Vault.beside(lab.file).path
    kept = {name: text for name, text in json.loads(path.read_text()).items() if name != "pki/apart"}
    path.write_text(json.dumps(kept))
    lab.toys = NEW


def certificates(text: str) -> int:
    return text.count("BEGIN CERTIFICATE")


def test_servers_of_both_versions_understand_each_other_until_the_last_is_changed(tmp_path: Path) -> None:
    lab = Lab(tmp_path)
    earlier(lab)
    vault, design = Vault.beside(lab.file), make_design(lab.cluster().design.spec, NEW)
    values = vault.values_for(design, now())
    former, old, new = (CertifiedKey(values[f"{name}.crt"], "") for name in ("pki/ca", "pki/ca", "pki/ca/sql"))
    shown = {name: values[f"pki/{name}.pem"].partition("-----BEGIN CERTIFICATE")[1:] for name in ("a", "sql/a")}
    chains = {name: "".join(parts) for name, parts in shown.items()}
    assert [accepts(tmp_path, trusted, chains["sql/a"]) for trusted in (old, new)] == [True, True]
    assert accepts(tmp_path, new, chains["a"])
    vault.part()
    apart = vault.values_for(design, now())
    only = CertifiedKey(apart["pki/ca/sql.crt"], "")
    assert [accepts(tmp_path, only, chains[name]) for name in ("sql/a", "a")] == [True, False]
    assert former.certificate == apart["pki/ca.crt"]


@pytest.mark.slow
def test_the_apply_that_changes_the_last_server_ends_the_old_trust(tmp_path: Path) -> None:
    lab = Lab(tmp_path)
    earlier(lab)
    lab.told.clear()
    lab.apply()
    assert {certificates(machine.files["/etc/store.trust"]) for machine in lab.machines.values()} == {1}
    # One after the other, and a second time: no member ever meets one that it does not know.
    order = [text for text in lab.told if text.startswith("changing store")]
    assert order == ["changing store@a", "changing store@b", "changing store@c"] * 2
    assert lab.plan().empty


@pytest.mark.slow
def test_an_apply_that_was_cut_off_in_between_is_finished_by_the_next(tmp_path: Path) -> None:
    lab = Lab(tmp_path)
    earlier(lab)
    lab.machines["c"].fails_at = "file:/etc/store.trust"
    with pytest.raises(Exception, match="cannot be done"):
        lab.apply()
    assert certificates(lab.machines["b"].files["/etc/store.trust"]) == 2
    lab.machines["c"].fails_at = ""
    lab.apply()
    assert {certificates(machine.files["/etc/store.trust"]) for machine in lab.machines.values()} == {1}
    assert lab.plan().empty
