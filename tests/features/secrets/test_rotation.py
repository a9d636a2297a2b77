"""A rotation: at no moment does a client show what a server refuses, and at its end nothing old is left."""

import json
import re
from itertools import pairwise
from pathlib import Path
from unittest.mock import AsyncMock

import pytest
from cryptography import x509

from holdfast.common.errors import Exit
from holdfast.core.apply import gate
from holdfast.core.cluster import Cluster
from holdfast.core.contract.hooks.logs import LogLine
from holdfast.core.contract.parts import File
from holdfast.core.manifest import render_content
from holdfast.core.opening import open_design
from holdfast.engines.database.postgres.service import roles
from holdfast.features.secrets import steps as rotation
from holdfast.state.authority import now
from holdfast.state.rotation import Phase
from holdfast.state.vault import Vault
from tests.support.cli import Desk, a_shop, released
from tests.support.state import KEY, another, recovery_key

pytestmark = pytest.mark.slow
Values = dict[str, str]


@pytest.fixture(scope="module")
def phases(tmp_path_factory: pytest.TempPathFactory) -> list[Values]:
    """All values, and the files of one host by path: before a rotation, in each phase, and after it."""
    file = tmp_path_factory.mktemp("rotation") / "cluster.yaml"
    a_shop(file.parent)
    file.write_text(file.read_text().replace("  cache: {}", "  cache: {}\n  backup: {}"))
    vault, found = Vault.beside(file), []
    for _ in range(len(Phase) + 1):
        design = open_design(file)
        values = vault.values_for(design, now())
        files = (part for each in design.members_on("a") for part in design.parts[each] if isinstance(part, File))
        found.append(values | {each.path: render_content(each, values) for each in files})
        vault.advance_rotation(design, now())
        vault.save()
    return found


def trusts(authorities: str, chain: str) -> bool:
    known = {each.subject for each in x509.load_pem_x509_certificates(authorities.encode())}
    return any(each.issuer in known for each in x509.load_pem_x509_certificates(chain.encode()))


def test_hosts_that_are_one_phase_apart_understand_each_other(phases: list[Values]) -> None:
    for client, server in (*pairwise(phases), *pairwise(phases[::-1])):
        assert trusts(server["pki/ca/dcs.crt"], client["pki/dcs/a.pem"])
        assert trusts(client["pki/ca.crt"], server["pki/host/a.pem"])
        assert f">{client['cache/app']} " in server["/etc/valkey/users.acl"]


def test_an_application_logs_in_to_a_database_that_is_one_phase_ahead(phases: list[Values]) -> None:
    for client, ahead in pairwise(phases):
        user, password = client["/etc/holdfast/app.env"].split("postgresql://")[1].split("@")[0].split(":")
        for server in (client, ahead):
            known = json.loads(server["/etc/patroni/roles.json"])["roles"]
            assert (user, password) in {(each["name"], each["password"]) for each in known}


def test_replicas_are_let_in_before_a_commit_waits_for_them(phases: list[Values]) -> None:
    wanted = [roles.Role(**each) for each in json.loads(phases[2]["/etc/patroni/roles.json"])["roles"]]
    found = roles.Catalogue(False, {each.name: "" for each in wanted}, {"app": "app"}, [])
    made = [(text.split('"')[1], is_local) for text, is_local in roles.plan_changes(wanted, found)]
    assert [name for name, is_local in made if not is_local] == ["app", "app-rotation"]
    assert all(is_local for _, is_local in made[:4])


def test_a_replica_logs_in_wherever_a_rotation_is_interrupted(phases: list[Values]) -> None:
    """In each phase the hosts get their files in any order, and then the leader changes the roles."""
    for before, after in pairwise(phases):
        for client, hba, catalogue in ((after, before, before), (before, after, before), (after, after, after)):
            logins = re.findall(r"username: (\S+)\n +password: (\S+)", client["/etc/patroni/config.yml"])
            known = json.loads(catalogue["/etc/patroni/roles.json"])["roles"]
            admitted = ",".join(re.findall(r"hostssl \S+ (\S+)", hba["/etc/patroni/config.yml"])).split(",")
            assert len(logins) == 2
            assert set(logins) <= {(role["name"], role["password"]) for role in known if role["name"] in admitted}


def test_nothing_old_is_left_but_what_backups_and_snapshots_need(phases: list[Values]) -> None:
    before, after = phases[0], "".join(phases[-1].values())
    secret = {name: text for name, text in before.items() if name[0] != "/" and len(text) > 20 and "@@" not in text}
    assert [name for name, text in secret.items() if text in after] == ["backup/key", "lockout-grown"]


def test_only_browsers_get_time_to_learn_the_new_authority(phases: list[Values]) -> None:
    before, _, switched, _, after = phases
    assert trusts(before["pki/people.crt"], switched["pki/edge.pem"])
    assert trusts(after["pki/people.crt"], switched["pki/edge.pem"])
    assert not trusts(before["pki/ca.crt"], switched["pki/host/a.pem"])


def test_a_stand_in_is_removed_when_it_is_no_longer_wanted() -> None:
    found = roles.Catalogue(False, {"app": "", "app-rotation": "", "crop-rotation": ""}, {}, [])
    app, stand_in = (roles.Role(name, "", "LOGIN") for name in ("app", "app-rotation"))
    assert roles.list_roles_with_obsolete_stand_in([app], found) == ["app"]
    assert roles.list_roles_with_obsolete_stand_in([app, stand_in], found) == []


@pytest.fixture
def desk(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> Desk:
    a_shop(tmp_path / "ann")
    return released(Desk(tmp_path / "ann", monkeypatch, capsys), "first", "second")


def test_a_colleague_finishes_an_interrupted_rotation_with_the_new_key_only(desk: Desk) -> None:
    async def ctrl_c_of_ann(cluster: Cluster) -> None:
        if cluster.vault.phase is Phase.SWITCH and Path.cwd() == desk.folder:
            raise KeyboardInterrupt

    desk.monkeypatch.setattr(rotation, "_wait_until_healthy", ctrl_c_of_ann)
    stolen = recovery_key(desk)
    code, printed, said = desk.holdfast("secret", "rotate", "-y")
    assert (code, "run holdfast secret rotate" in said) == (Exit.INTERRUPTED, True)
    assert "after a switchover): app, etcd, watcher\n" in printed
    key, bob = recovery_key(desk), another(desk)
    for tried, expected in ((stolen, Exit.ERROR), (key, Exit.OK)):
        bob.monkeypatch.setenv(KEY, tried)
        assert bob.holdfast("join")[0] == expected
    assert len(list(bob.folder.glob(".holdfast/releases/*.tar.gz"))) == 2
    assert bob.holdfast("secret", "rotate", "-y")[0] == Exit.OK
    assert recovery_key(bob) == key
    assert "rotation/" not in (bob.folder / ".holdfast/vault.json").read_text()


def test_nothing_begins_in_a_sick_cluster_without_a_host_or_where_the_new_key_would_be_lost(desk: Desk) -> None:
    before = desk.files()
    assert "not healthy" in desk.holdfast("secret", "rotate", "-y", "--timeout", "1")[2]
    desk.down.add("c")
    assert "could not rejoin" in desk.holdfast("secret", "rotate", "-y")[2]
    desk.monkeypatch.setenv(KEY, recovery_key(desk))
    assert "--keep-recovery-key" in desk.holdfast("secret", "rotate", "-y")[2]
    assert desk.files() == before


def test_a_failed_health_check_quotes_journals_without_secrets(desk: Desk) -> None:
    file = desk.folder / "cluster.yaml"
    password = Vault.beside(file).values_for(open_design(file), now())["cache/app"]
    line = LogLine(now(), "a", "app.service", 3, f"cannot log in with {password}")
    desk.monkeypatch.setattr(gate, "_read_journal", AsyncMock(return_value=(line,)))
    _, _, said = desk.holdfast("secret", "rotate", "-y", "--timeout", "1")
    assert "cannot log in with" in said
    assert password not in said
