"""What every earlier version stored opens whole, and only a newer format is refused."""

import base64
import json
import shutil
import tarfile
from pathlib import Path

import pytest
from cryptography import x509

from holdfast.common.errors import Exit
from holdfast.config.load import load
from holdfast.core.design.design import make_design
from holdfast.core.errors import RunError
from holdfast.core.host_changes.transition import read_layout
from holdfast.engines.database.mariadb.dump_loading import DUMPS as GALERA_DUMPS
from holdfast.engines.database.postgres.dump_loading import DUMPS as POSTGRES_DUMPS
from holdfast.engines.database.postgres.dump_rules import DumpTranslator
from holdfast.engines.database.postgres.import_traps import build_row_traps
from holdfast.features.app_import.source import InputFile
from holdfast.features.app_import.uploads import assign_to_folders, open_uploads
from holdfast.features.init.planning.prices import load_prices
from holdfast.features.init.planning.reading import format_answer, load_answers, read_answers
from holdfast.state import authority, copies, formats, sealing
from holdfast.state.history import past_runs
from holdfast.state.releases import Releases
from holdfast.state.vault import Vault
from tests.support.cli import Desk, Settled
from tests.support.project import ROOT
from tests.support.state import ELSEWHERE, KEY

SAMPLES = ROOT / "tests/data/formats"
COMMITS = ("95f3bafd", "e73eb711", "c03d9663", "fbc184aa", "2efef78c", "a5b5e8b3", "3460f51b")
SEALED, UNBOUND, WITH_LAYOUT, WITH_EXPORT = COMMITS[1:], COMMITS[1:4], COMMITS[3:], COMMITS[4:6]


@pytest.fixture
def old(commit, tmp_path):
    """The folder with what a commit wrote."""
    with tarfile.open(SAMPLES / f"{commit}.tar.xz") as tar:
        tar.extractall(tmp_path / "old", filter="data")
    return tmp_path / "old"


@pytest.fixture
def newcomer(old, monkeypatch, capsys):
    """An operator who has only the project and the recovery key."""
    folder = shutil.copytree(old, old.with_name("new"), ignore=shutil.ignore_patterns(".holdfast"))
    monkeypatch.setenv(KEY, vault_of(old)["vault/recovery"])
    return Desk(folder, monkeypatch, capsys)


def vault_of(folder):
    return json.loads((folder / ".holdfast/vault.json").read_text())


def contents(folder):
    return {path.name: path.read_bytes() for path in folder.glob("*")}


def sealed_copy(old):
    return {name: base64.b64encode(data).decode() for name, data in contents(old / "sealed").items()}


def released_texts(folder):
    releases, texts = Releases.beside(folder / "cluster.yaml"), []
    for release in releases.history("app"):
        with tarfile.open(releases.archive_path(release)) as tar:
            texts.append(tar.extractfile("app.py").read())
    return texts


def history(folder):
    return [(run.id, run.verb, run.result) for run in past_runs(folder / "cluster.yaml")]


def test_every_sample_is_opened():
    assert {path.name for path in SAMPLES.glob("*.xz")} == {f"{commit}.tar.xz" for commit in COMMITS}


@pytest.mark.parametrize("commit", COMMITS)
def test_a_state_folder_opens_whole(old):
    stored, vault = vault_of(old), Vault.beside(old / "cluster.yaml")
    design = make_design(load(old / "cluster.yaml"))
    values = vault.values_for(design, authority.now())
    assert vault_of(old) == stored
    vault.save()
    migrated = vault_of(old)
    assert migrated["vault/format"] == "2"
    # Certificates may be issued again. Passwords and the keys of the CAs never change.
    kept_names = [name for name in stored if not name.endswith((".crt", "/issuer.key"))]
    assert {"pki/ca.key", "vault/id", "database/app"} <= set(kept_names)
    assert [name for name in kept_names if migrated[name] != stored[name]] == []
    assert values["database/app"] == stored["database/app"]
    # Whoever has imported the old CA still trusts the new one, which may sign intermediate CAs.
    old_ca, new_ca = (x509.load_pem_x509_certificate(each["pki/ca.crt"].encode()) for each in (stored, migrated))
    new_ca.verify_directly_issued_by(old_ca)
    assert new_ca.extensions.get_extension_for_class(x509.BasicConstraints).value.path_length == 1
    assert released_texts(old) == [b"first", b"second"]
    assert design.spec.sources["app"].digest == Releases.beside(old / "cluster.yaml").history("app")[-1]
    assert {run[1:] for run in history(old)} == {("release", "done")}
    assert len(history(old)) == len(list(old.glob(".holdfast/runs/*")))


@pytest.mark.parametrize("commit", COMMITS)
def test_only_a_cluster_from_before_1_0_has_database_backups_among_its_files(old, commit):
    for _ in ("as it was stored", "after the vault has got the key of the database's repository"):
        spec, vault = load(old / "cluster.yaml"), Vault.beside(old / "cluster.yaml")
        assert spec.has_mixed_backups == (commit in ("c03d9663", "fbc184aa"))
        vault.values_for(make_design(spec), authority.now())
        vault.save()


@pytest.mark.parametrize("commit", WITH_LAYOUT)
def test_a_layout_opens_unless_it_is_damaged(old):
    path = old / ".holdfast/layout.json"
    layout, stored = read_layout(path.parent), json.loads(path.read_text())
    assert [host.address for host in layout.hosts] == ["10.77.0.11", "10.77.0.12", "10.77.0.13"]
    assert (layout.settled_copies("postgres"), layout.archives["pgbackrest"]) == (("a", "b", "c"), ("b", "c"))
    del stored["unsettled"]
    path.write_text(json.dumps(stored))
    with pytest.raises(RunError, match=r"it lacks .*unsettled"):
        read_layout(path.parent)


@pytest.mark.parametrize("source", ["folder", "servers", "storage"])
@pytest.mark.parametrize("commit", SEALED)
def test_a_sealed_copy_opens_whole(old, newcomer, source):
    if source == "servers":
        for machine in newcomer.machines.values():
            machine.kept = sealed_copy(old)
    elif source == "storage":
        newcomer.machines = {name: Settled(name, stored=sealed_copy(old)) for name in "abc"}
        file = newcomer.folder / "cluster.yaml"
        file.write_text(file.read_text().replace("  backup: {}\n", ELSEWHERE))
        (newcomer.folder / "s3.key").write_text("a secret\n")
    code, _, stderr = newcomer.holdfast("join", "-y", *(("--from", "sealed") if source == "folder" else ()))
    assert (code, "left out" in stderr) == (Exit.OK, False), stderr
    assert vault_of(newcomer.folder) == vault_of(old)
    assert vault_of(old)["given/app/api_token"] == "a sample token"
    assert released_texts(newcomer.folder) == [b"first", b"second"]
    assert [run[:2] for run in history(newcomer.folder)] == [run[:2] for run in history(old)]
    assert contents(old / "sealed") == contents(newcomer.folder / "sealed")


@pytest.mark.parametrize("commit", SEALED)
def test_only_releases_that_cannot_be_verified_need_consent(newcomer, commit):
    code, _, stderr = newcomer.holdfast("join", "--from", "sealed", answer="n")
    assert (code == Exit.ERROR) == ("swapped" in stderr) == (commit in UNBOUND)
    assert (newcomer.folder / ".holdfast/vault.json").exists() == (commit not in UNBOUND)


@pytest.mark.parametrize("commit", UNBOUND)
def test_a_minority_cannot_swap_unbound_releases(old, newcomer):
    for machine in newcomer.machines.values():
        machine.kept = sealed_copy(old)
    thief = newcomer.machines["a"]
    one, other = thief.kept.keys() - {"current"}
    thief.kept |= {one: thief.kept[other], other: thief.kept[one], "../../x.tar.gz": thief.kept[one]}
    assert newcomer.holdfast("join", "-y")[0] == Exit.OK
    assert contents(newcomer.folder / ".holdfast/releases") == contents(old / ".holdfast/releases")


@pytest.mark.parametrize("commit", UNBOUND)
def test_an_unbound_release_that_is_missing_or_is_the_vault_is_reported(newcomer):
    one, other = (newcomer.folder / "sealed").glob("*.tar.gz*")
    one.unlink()
    shutil.copy(other.with_name("current"), other)
    code, _, stderr = newcomer.holdfast("join", "--from", "sealed", "-y")
    assert (code, stderr.count("was left out")) == (Exit.OK, 2)
    assert contents(newcomer.folder / ".holdfast/releases") == {}


@pytest.mark.parametrize("commit", SEALED)
def test_the_next_change_seals_everything_in_the_current_format(old, newcomer):
    for machine in newcomer.machines.values():
        machine.live = "an earlier release"
    assert newcomer.holdfast("join", "--from", "sealed", "-y")[0] == Exit.OK
    code, _, stderr = newcomer.holdfast("apply", "-y")
    assert code == Exit.OK, stderr
    machine = newcomer.machines["a"]
    current = sealing.open_current(vault_of(old)["vault/recovery"], base64.b64decode(machine.kept["current"]))
    assert set(current.manifest) == set(Releases(old / ".holdfast").history("app"))
    # Version 1.1 refuses any other key in a stamp, and a vault without this mark.
    stamp = json.loads((newcomer.folder / ".holdfast/state.json").read_text())
    assert (set(stamp), vault_of(newcomer.folder)["pki/apart"]) == ({"number", "id", "at", "by", "command"}, "yes")


@pytest.mark.parametrize("commit", COMMITS[-1:])
@pytest.mark.parametrize("command", [("plan",), ("apply", "-y"), ("join", "--from", "sealed"), ("secret", "list")])
def test_a_newer_state_folder_is_refused(old, command, monkeypatch, capsys):
    newer = vault_of(old) | {"vault/format": "3"}
    (old / ".holdfast/vault.json").write_text(json.dumps(newer))
    code, _, stderr = Desk(old, monkeypatch, capsys).holdfast(*command)
    assert (code, "has format 3" in " ".join(stderr.split()), vault_of(old)) == (Exit.ERROR, True, newer)


@pytest.mark.parametrize("commit", COMMITS[-1:])
@pytest.mark.parametrize("newer", ["vault", "seal"])
def test_a_newer_sealed_copy_is_refused(old, newcomer, newer, monkeypatch):
    vault = vault_of(old) | {"vault/format": "3" if newer == "vault" else "2"}
    (old / ".holdfast/vault.json").write_text(json.dumps(vault))
    monkeypatch.setattr(copies, "SEALED_FORMAT", 3 if newer == "seal" else 2)
    archive = copies._pack_current(old / ".holdfast", {}, interim=False)
    (newcomer.folder / "sealed/current").write_bytes(sealing.seal(vault["vault/recovery"], "current", archive))
    code, _, stderr = newcomer.holdfast("join", "--from", "sealed", "-y")
    assert (code, "the sealed state has format 3" in " ".join(stderr.split())) == (Exit.ERROR, True)
    assert not (newcomer.folder / ".holdfast/vault.json").exists()


def test_only_a_newer_host_is_refused(monkeypatch):
    monkeypatch.setattr(formats, "__version__", "0.9.1")
    for ledger in ({}, {"version": "0.9.0"}, {"version": "0.9.1", "format": 1}, {"format": 2}):
        formats.refuse_newer_host("a", ledger)
    with pytest.raises(formats.NewerFormatError, match=r"install 0\.10\.0 or newer"):
        formats.refuse_newer_host("a", {"version": "0.10.0"})
    with pytest.raises(formats.NewerFormatError, match="the ledger of a has format 3"):
        formats.refuse_newer_host("a", {"version": "0.9.1", "format": 3})


@pytest.mark.parametrize("commit", WITH_EXPORT)
def test_an_export_can_be_imported(old):
    for dumps, engine, source in ((POSTGRES_DUMPS, "postgres", "shop.sql"), (GALERA_DUMPS, "galera", "mariadb.sql")):
        rows = dumps.read(InputFile(old / f"export/{engine}.sql.gz").pieces()).rows
        assert sum(rows.values()) > 0
        assert rows == dumps.read(InputFile(ROOT / "tests/data/dumps" / source).pieces()).rows
    with open_uploads(assign_to_folders(old / "export/files.tar.gz", ["uploads", "logs"])["uploads"]) as uploads:
        assert [Path(upload.name).name for upload in uploads] == ["photo.txt"]


@pytest.mark.parametrize("commit", ["a5b5e8b3", "3460f51b"])
def test_the_export_of_real_databases_can_be_imported(commit, tmp_path):
    with tarfile.open(SAMPLES / f"exports/{commit}.tar.xz") as tar:
        tar.extractall(tmp_path, filter="data")
    for dumps, engine in ((POSTGRES_DUMPS, "postgres"), (GALERA_DUMPS, "galera")):
        rows = dumps.read(InputFile(tmp_path / f"{engine}.sql.gz").pieces()).rows
        assert sorted(count for count in rows.values() if count) == [1, 3]
    translator = DumpTranslator()
    for statement in translator.translate(InputFile(tmp_path / "postgres.sql.gz").pieces()):
        list(statement.rows or ())
    # Before version 2.0 an export had no mark. Its sort order is known all the same.
    assert translator.origin.is_sole_owner == (commit == "3460f51b")
    assert build_row_traps(translator.origin, accepts_code_points=False) == {}
    with open_uploads(assign_to_folders(tmp_path / "files.tar.gz", ["uploads"])["uploads"]) as uploads:
        assert [Path(upload.name).name for upload in uploads] == ["photo.txt"]


@pytest.mark.parametrize("commit", SEALED)
def test_the_answers_open(old):
    answers = {path.stem: load_answers(old / "cluster.yaml", path) for path in (old / "answers").iterdir()}
    assert len(answers) == 5
    assert (answers["shop"].business, answers["clinic"].business) == ("shop", "records")
    assert [name for name, each in answers.items() if not {"traffic", "data"} <= each.texts.keys()] == []


@pytest.mark.parametrize("commit", SEALED[:2])
def test_the_first_answers_keep_their_meaning(old):
    answers = load_answers(old / "cluster.yaml", old / "answers/service.yaml")
    assert (str(answers.traffic), answers.peak, answers.page_ms) == ("3,000 visits a day", 1.5, 50)
    assert (answers.data_gb, answers.data_growth_gb, answers.servers) == (200, 100, 5)
    assert (answers.downtime_s, "outage" in answers.texts, answers.unused_parts) == (1200, False, ())


@pytest.mark.parametrize(
    ("text", "question", "meaning"),
    [
        ("visits: 1\noutage: 90", "downtime", "90 s a year"),
        ("visits: 1\noutage: 90 s\nstaff: nobody", "outage", "90 s"),
        ("outage: 90 s", "outage", "90 s"),
        ("visits: 1\nservers: 0", "servers", "any"),
        ("visits: 1\npeak: 1", "peak", "the same"),
        ("visits: 40,000 a month", "traffic", "40,000 visits a month"),
        ("orders: 200 a day", "traffic", "200 orders a day"),
        ("data_gb: 0.5", "data", "0.5 GB"),
        ("data_gb: 1 TB", "data", "1000 GB"),
        ("growth_gb: 1 a month", "data_growth", "12 GB a year"),
        ("growth_gb: 0", "data_growth", "0 GB a year"),
        ("sites: 2", "second_place", "standby"),
        ("business: shop\npeak: 3,000 orders", "peak", "3,000 orders a day"),
        ("software: a Debian package", "software", "other"),
        ("hosting: Google", "hosting", "hyperscaler"),
    ],
)
def test_an_answer_from_before_1_0_keeps_its_meaning(text, question, meaning):
    assert format_answer(read_answers(text, "answers.yaml"), question) == meaning


@pytest.mark.parametrize("commit", WITH_LAYOUT)
def test_the_prices_open(old):
    path = old / "prices.yaml"
    path.write_text(path.read_text().replace("price: 12}", "price: 13}"))
    prices = load_prices(old / "cluster.yaml")
    assert (prices.servers[0].price, prices.disk_gb, prices.rates["USD"]) == (13, 0.05, 0.9)


def old_servers(desk, **ledger):
    for name, machine in desk.machines.items():
        units = {"etcd.service": "etcd", "app.service": "app", "holdfast-firewall.service": "firewall"}
        machine.ledger |= {"design": "old", **ledger}
        machine.ledger["units"] = {unit: {"member": f"{member}@{name}"} for unit, member in units.items()}


@pytest.mark.parametrize("commit", ["c03d9663"])
@pytest.mark.parametrize("version", ["", "0.2.0", "1.0.0", "1.1.0"])
def test_servers_from_before_1_1_are_updated_with_one_announced_pause(old, version, monkeypatch, capsys):
    desk = Desk(old, monkeypatch, capsys)
    old_servers(desk, version=version)
    assert ("ONE PAUSE" in desk.holdfast("plan")[1]) == (version != "1.1.0")
    stops = []
    act = Settled._act
    monkeypatch.setattr(
        Settled, "_act", lambda machine, request: stops.extend(request["stop"]) or act(machine, request)
    )
    assert desk.holdfast("apply", "-y")[0] == Exit.OK
    assert stops == ([] if version == "1.1.0" else ["app.service"] * 3 + ["etcd.service"] * 3)
    assert "ONE PAUSE" not in desk.holdfast("plan")[1]


@pytest.mark.parametrize("commit", ["c03d9663"])
def test_an_interrupted_pause_is_announced_and_finished_by_the_next_apply(old, monkeypatch, capsys):
    desk, act = Desk(old, monkeypatch, capsys), Settled._act
    old_servers(desk)

    def fail_to_stop_etcd(machine, request):
        answer = act(machine, request | {"stop": [unit for unit in request["stop"] if unit != "etcd.service"]})
        return [{"event": "failed", "reason": "cut off"}] if "etcd.service" in request["stop"] else answer

    with monkeypatch.context() as patch:
        patch.setattr(Settled, "_act", fail_to_stop_etcd)
        assert desk.holdfast("apply", "-y")[0] == Exit.ERROR
    assert "stop etcd.service for the pause" in desk.holdfast("plan")[1]
    assert desk.holdfast("apply", "-y")[0] == Exit.OK
    assert [machine.ledger["format"] for machine in desk.machines.values()] == [2, 2, 2]


@pytest.mark.parametrize("commit", ["c03d9663"])
def test_a_release_does_not_begin_the_pause(old, monkeypatch, capsys):
    desk = Desk(old, monkeypatch, capsys)
    old_servers(desk)
    (old / "app/app.py").write_text("third")
    code, _, stderr = desk.holdfast("release", "-y")
    assert (code, "holdfast apply" in stderr) == (Exit.ERROR, True)
    assert "app.service" in desk.machines["a"].ledger["units"]


@pytest.mark.parametrize("commit", WITH_LAYOUT[:2])
def test_hosts_cannot_change_during_the_pause(old, monkeypatch, capsys):
    desk, file = Desk(old, monkeypatch, capsys), old / "cluster.yaml"
    old_servers(desk, version="1.0.0")
    assert json.loads(desk.holdfast("plan", "-o", "json")[1])["moves"] == []
    desk.machines["d"] = Settled("d")
    text = file.read_text().replace("10.77.0.13}", "10.77.0.13}, d: {address: 10.77.0.14}")
    file.write_text(text.replace("database: {hosts: [a, b, c]", "database: {hosts: [a, b, c, d]"))
    code, _, stderr = desk.holdfast("apply", "-y")
    assert (code, "apply the previous file first" in " ".join(stderr.split())) == (Exit.ERROR, True)


@pytest.mark.parametrize("commit", ["e73eb711"])
def test_backups_are_not_left_behind_on_the_hosts_that_an_early_version_chose(old, monkeypatch, capsys):
    desk, file = Desk(old, monkeypatch, capsys), old / "cluster.yaml"
    desk.machines |= {name: Settled(name) for name in "de"}
    old_servers(desk)
    text = file.read_text().replace("10.77.0.13}", "10.77.0.13}, d: 10.77.0.14, e: 10.77.0.15")
    file.write_text(text.replace("[a, b, c], vip", "[d, e], vip").replace("[a, b, c], source", "[d, e], source"))
    code, _, stderr = desk.holdfast("plan")
    assert (code, "write `to: [{hosts: [d, e]}]`" in " ".join(stderr.split())) == (Exit.ERROR, True)
    file.write_text(file.read_text().replace("backup: {}", "backup: {to: [{hosts: [d, e]}]}"))
    assert "ONE PAUSE" in desk.holdfast("plan")[1]
