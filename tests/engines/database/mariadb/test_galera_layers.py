"""Several MariaDB layers in one cluster: what each one has for itself, and which one keeps the standard names."""

import json
import os
import re
import socket
import subprocess
import sys
from contextlib import closing
from datetime import UTC, datetime
from pathlib import Path

import pytest

from holdfast.config.load import load
from holdfast.config.validation.references import reference_findings
from holdfast.core.contract.hooks.faults import Targets
from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import Directory, File, Secret
from holdfast.core.design.design import Design, make_design
from holdfast.engines.database.mariadb.names import own_names
from holdfast.engines.database.mariadb.service import store
from holdfast.engines.database.mariadb.service.session import Session
from holdfast.host.errors import HostError
from holdfast.state.vault import Vault
from holdfast.testing.drills.faults.catalogue import faults_of
from holdfast.testing.drills.monitoring.journals import component_milestones
from tests.support.cluster_files import build_design, cluster_file
from tests.support.file_backups import settings
from tests.support.galera import member_a

NOBODY = 65534
# What the first layer has. Names of packages and of programs are the same for all layers.
STANDARD_NAMES = re.compile(
    r"/var/lib/mysql|/etc/mysql|/run/mysqld|=mysql\b|mysql:|galera\.json|/var/lib/galera(-archive)?[/\"]|pki/sql/"
    r"|(mariadb|galera-[a-z]+)\.(service|timer|path)|\b(3306|4567|4568|4444|9200)\b|@@galera/"
)


def layers(*names: str, options: str = "") -> str:
    return ", ".join((*(f"{name}: {{kind: database, engine: galera{options}}}" for name in names), "backup: {}"))


def apply(folder: Path, *names: str) -> Design:
    """Load a file with these layers, and save the vault as an apply does."""
    file = folder / "cluster.yaml"
    file.write_text(cluster_file(layers(*names)))
    design, vault = make_design(load(file)), Vault.beside(file)
    vault.values_for(design, datetime.now(UTC))
    vault.save()
    assert not set(names) & vault.secret_names().keys(), "a layer's name would be masked in all output"
    return design


def users(design: Design) -> dict[str, str]:
    contexts = (context for context in design.contexts.values() if context.layer.kind == "database")
    return {context.layer.name: own_names(context).user for context in contexts}


@pytest.mark.parametrize("second", ["blog", "database"])
def test_each_layer_keeps_its_names_when_others_come_and_go(tmp_path: Path, second: str) -> None:
    alone, both = apply(tmp_path, "shop"), apply(tmp_path, "shop", second)
    assert users(both) == {"shop": "mysql", second: f"mariadb-{second}"}
    first = Member("shop", "a")
    assert set(both.parts[first]) ^ set(alone.parts[first]) == {Directory("/var/lib/mysql", "mysql", "mysql", 0o700)}
    remaining = apply(tmp_path, second)
    member = Member(both.member_name_for(second), "a")
    assert remaining.parts[member] == both.parts[member]
    assert users(apply(tmp_path, "news")) == {"news": "mariadb-news"}, "it must not inherit the first layer's data"
    assert users(apply(tmp_path, "news", "shop"))["shop"] == "mysql"


def test_a_layer_that_was_always_alone_keeps_its_data_under_a_new_name(tmp_path: Path) -> None:
    apply(tmp_path, "shop")
    assert users(apply(tmp_path, "store")) == {"store": "mysql"}
    assert users(apply(tmp_path, "shop", "store")) == {"shop": "mariadb-shop", "store": "mysql"}


@pytest.mark.parametrize(("first", "member"), [("shop", "shop"), ("database", "galera")])
def test_the_layer_of_version_1_0_is_found_in_the_layout(tmp_path: Path, first: str, member: str) -> None:
    """The layer `blog` has run on PostgreSQL so far."""
    (tmp_path / ".holdfast").mkdir()
    (tmp_path / ".holdfast/layout.json").write_text(json.dumps({"members": {"blog": ["a"], member: ["a"]}}))
    (tmp_path / ".holdfast/vault.json").write_text(json.dumps({"database-blog/app": "x" * 32}))
    expected = {first: "mysql", "blog": "mariadb-blog", "news": "mariadb-news"}
    assert users(apply(tmp_path, "blog", "news", first)) == expected


@pytest.mark.parametrize("host", ["a", "c"], ids=["server", "arbitrator"])
def test_another_layer_uses_nothing_of_the_first(host: str) -> None:
    design = build_design(cluster_file(layers("database", "archive", options=", arbitrator: c")))
    first, second = (set(design.parts[Member(name, host)]) for name in ("galera", "archive"))
    # These lines and files guard against Debian's package, which knows only the standard names.
    own_parts = [part for part in second - first if "holdfast-unused" not in getattr(part, "path", "")]
    text = "\n".join(line for part in own_parts for line in repr(part).split("\\n") if "nosymfollow" not in line)
    assert STANDARD_NAMES.findall(text) == []
    assert STANDARD_NAMES.findall(repr(first))
    assert not [part for part in first & second if isinstance(part, Secret) or getattr(part, "sensitive", False)]
    reachable = {rule.untrusted.user.name: rule for rule in design.context_of("galera").egress.allowed}
    assert not set(reachable["mysql"].own_ports) & set(reachable["mariadb-archive"].own_ports)
    assert reachable["mysql"].endpoints == reachable["mariadb-archive"].endpoints == ()


def test_drills_break_and_watch_the_right_layer() -> None:
    design = build_design(cluster_file(layers("database", "blog")))
    (fault,) = (fault for fault in faults_of(design) if fault.name == "blog-empty")
    assert "'mariadb-blog.service', '/var/lib/mariadb-blog'" in repr(
        fault.injections(Targets(("a",), ("a", "b", "c")), None)
    )
    for name, suffix in (("galera", ""), ("blog", "-blog")):
        units = {milestone.unit for milestone in component_milestones(design, name)}
        assert units == {f"mariadb{suffix}.service", f"galera-status{suffix}.service"}


def test_the_programs_take_their_layer_from_the_facts_file() -> None:
    script = """
from holdfast.engines.database.mariadb.service import arbitrate, guard, rebuild, restore_test, seed, survivor
import sys
for name, module in list(sys.modules.items()):
    if name.startswith("holdfast.engines.database.mariadb.service."):
        print([value for key, value in vars(module).items() if key.isupper()])
"""

    def constants(facts_file: str) -> str:
        return subprocess.check_output([sys.executable, "-c", script, facts_file], text=True).replace(
            "database.mariadb", ""
        )

    assert STANDARD_NAMES.findall(constants("/etc/holdfast/galera.json"))
    assert STANDARD_NAMES.findall(constants("/etc/holdfast/galera-blog.json")) == []


def test_only_the_hosts_with_a_layers_data_or_backups_have_its_key() -> None:
    text = cluster_file(
        "database: {engine: galera, hosts: [a, b, c], arbitrator: c}, backup: {to: [{hosts: [e]}]}, "
        "blog: {kind: database, engine: galera, hosts: [b]}",
        hosts="abcde",
    )
    design = build_design(text)
    keys = {
        member.host: {Path(part.path).stem for part in parts if isinstance(part, File) and part.path.endswith(".key")}
        for member, parts in design.parts.items()
        if member.component == "restic"
    }
    assert keys == {"a": {"databases"}, "b": {"databases", "databases-blog"}, "e": {"databases", "databases-blog"}}
    assert {entry.get("layer", ""): entry["repository"] for entry in settings(design, "e")["stores"]} == {
        "": "/var/lib/restic/databases",
        "blog": "/var/lib/restic/databases-blog",
    }


def test_the_name_of_a_binlog_file_selects_no_other_repository(tmp_path: Path) -> None:
    with pytest.raises(HostError, match="not the name of a binlog file"):
        store.upload(member_a(tmp_path), "b", "log", "--layer=blog", ("history=x",), "true")


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can become somebody else")
def test_root_does_not_log_in_at_the_server_of_another_user(tmp_path: Path) -> None:
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(str(tmp_path / "socket"))
        os.seteuid(NOBODY)
        try:
            listener.listen()
        finally:
            os.seteuid(0)
        with closing(Session(str(tmp_path / "socket"))) as session, pytest.raises(HostError, match="user nobody"):
            session.query("SELECT 1")


def test_only_the_first_layer_may_have_a_standby_site() -> None:
    text = f"""\
name: shop
sites: {{north: {{}}, south: {{standby: true}}}}
hosts: {{a: 10.5.0.1, b: {{address: 10.6.0.1, site: south}}}}
layers: {{{layers("database", "blog")}}}
"""
    assert [finding.location for finding in reference_findings(build_design(text))] == ["layers.blog"]
