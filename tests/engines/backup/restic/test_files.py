"""Files of applications: who saves them, where, and which backup is taken."""

import json

import pytest

from holdfast.config.errors import SpecError
from holdfast.core.contract.hooks.backups import BackupListing
from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import File
from holdfast.core.contract.probes import Output
from holdfast.core.design.design import weaknesses
from holdfast.core.fleet import find_unlisted_backups
from holdfast.engines.backup.restic.inventory import read_inventory
from holdfast.engines.backup.restic.service import repository
from holdfast.engines.backup.restic.service.repository import Listing, Snapshot
from holdfast.engines.backup.restic.service.restoring import find_best_backup
from holdfast.engines.backup.restic.service.settings import Repository, ResticSettings
from holdfast.host.commands import Result
from holdfast.host.errors import HostError
from tests.support.file_backups import TEXT, design, settings


def test_hosts_with_files_save_them_and_only_those_that_keep_backups_are_there_besides() -> None:
    made = design()
    assert [each.host for each in made.members_of("restic")] == ["a", "d"]
    folders = ["/var/lib/app-wiki/uploads", "/var/lib/app-wiki/keys"]
    wiki = {"folders": folders, "user": "app-wiki", "shared": [], "standby": [], "bulk_load": []}
    assert settings(made, "a")["applications"] == {"wiki": wiki | {"has_outsiders": False}}
    assert not settings(made, "d")["applications"]
    assert not design(TEXT.replace(", files: [uploads/, keys]", "")).members_of("restic")


def test_they_go_where_the_backups_of_databases_go_and_one_host_looks_after_each_place() -> None:
    own, other = (settings(design(), host)["places"] for host in "da")
    assert [each["repository"] for each in other] == [
        "rest:https://d:8433/",
        "sftp://me@box:23//home/b/shop/files",
        "s3:https://store:9000/shop/shop/files",
    ]
    assert own[0]["repository"] == "/var/lib/restic/repository"
    assert ([each["kept"] for each in own], [each["kept"] for each in other]) == ([True] * 3, [False] * 3)


def test_a_storage_elsewhere_is_looked_after_by_a_host_that_has_files() -> None:
    made = design(TEXT.replace("{hosts: [d]}, ", ""))
    assert [each.host for each in made.members_of("restic")] == ["a"]
    assert [each["kept"] for each in settings(made, "a")["places"]] == [True, True]


@pytest.mark.parametrize("text", [TEXT, TEXT.replace("{hosts: [d]}, ", "")], ids=["on a host", "elsewhere only"])
def test_a_web_host_has_no_way_to_the_backups_of_databases(text: str) -> None:
    text = text.replace(
        "database: {hosts: [a, b, c]}", "database: {engine: galera, mutual_trust: true, hosts: [a, b, c]}"
    )
    made = design(text.replace("10.5.0.4}", "10.5.0.4, web: 10.5.0.5}").replace("[a], files", "[web], files"))
    files = {
        host: {part.path for part in made.parts[Member("restic", host)] if isinstance(part, File)}
        for host in ("a", "web")
    }
    secret = {"/etc/restic/databases.key", "/etc/restic/databases-host.pem"}
    assert (files["a"] & secret, files["web"] & secret) == (secret, set())
    assert settings(made, "web")["stores"] == []
    assert ":8433" not in settings(made, "a")["stores"][0]["repository"]


def test_files_that_nobody_saves_are_a_finding() -> None:
    alone = design(TEXT[: TEXT.index("  backup:")].replace("hosts: [b]", "hosts: [b, d]") + "  backup: false\n")
    assert "these files have no backup" in [each.message for each in weaknesses(alone.spec)]
    assert "these files have no backup" not in [each.message for each in weaknesses(design().spec)]


def test_a_query_for_a_mistyped_database_is_a_finding() -> None:
    def unasked(name: str) -> list[str]:
        spec = design(TEXT.replace("backup: {", f"backup: {{check: {{{name}: SELECT 1}}, ")).spec
        return [each.remedy for each in weaknesses(spec) if each.location == "layers.backup.check"]

    assert (unasked("app_wiki"), unasked("wiki")) == ([], ["write one of app, app_wiki"])


def test_an_application_starts_after_its_files_are_there() -> None:
    stages = design().stages
    at = {name: number for number, names in enumerate(stages) for name in names}
    assert at["restic"] < at["wiki"]


@pytest.mark.parametrize("folder", ["/var/lib/app/uploads", "../etc", "a b"])
def test_a_directory_that_is_not_the_applications_own_is_refused(folder: str) -> None:
    with pytest.raises(SpecError, match="must be a subdirectory of the application's directory"):
        design(TEXT.replace("uploads/", f'"{folder}"'))


def test_what_can_be_restored_never_ends_before_it_begins() -> None:
    saved = {"id": "1", "application": "app", "host": "a", "data_bytes": 1, "stored_bytes": 1}
    place = {"place": "b", "error": "", "proven": 0, "backups": [saved | {"begun": 100.0, "ended": 101.0}]}
    (found,) = read_inventory(Output(0, json.dumps([place])))
    assert found.restorable_from == found.restorable_until


def test_an_empty_repository_falls_short() -> None:
    saved = {"id": "1", "application": "app", "host": "a", "data_bytes": 1, "stored_bytes": 1, "begun": 1, "ended": 2}
    places = [
        {"place": name, "error": "", "proven": 0, "backups": made} for name, made in (("b", [saved]), ("c", []))
    ]
    assert [each.unrestorable_reason for each in read_inventory(Output(0, json.dumps(places)))] == [
        "",
        "no backup yet",
    ]


@pytest.mark.parametrize("engine", ["postgres", "galera, mutual_trust: true"])
def test_what_no_repository_lists_is_missed(engine: str) -> None:
    made = design(TEXT.replace("database: {", f"database: {{engine: {engine}, "))
    database, files = BackupListing("database", "d"), BackupListing("files of wiki on a", "d")
    assert find_unlisted_backups(made, frozenset(), [database, files]) == []
    assert find_unlisted_backups(made, frozenset(), [database]) == [files.database]
    assert find_unlisted_backups(made, frozenset(), [files]) == [database.database]
    assert find_unlisted_backups(made, frozenset("a"), [database]) == []


def test_the_newest_backup_before_a_moment_is_taken_wherever_it_is(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(
        "holdfast.engines.backup.restic.service.restoring.read_settings", lambda: ResticSettings("a", 1, (), {})
    )

    def backup(begun: float, application: str = "wiki", host: str = "a", undo: bool = False) -> Snapshot:
        return Snapshot("", host, begun, begun, application=application, is_undo=undo)

    near, far, dead = (Repository(name, "") for name in ("near", "far", "dead"))
    answers = [
        Listing(near, [backup(1), backup(4), backup(3, undo=True)]),
        Listing(far, [backup(2), backup(2.5, host="b"), backup(2.6, application="app")]),
        Listing(dead, error="dead does not answer"),
    ]
    assert find_best_backup("wiki", answers, 3.5) == (far, backup(2))
    assert find_best_backup("wiki", answers, 3.5, undo=True) == (near, backup(3, undo=True))
    assert find_best_backup("wiki", answers, 0.5) is None


def test_an_error_is_told_without_its_stack_trace(monkeypatch: pytest.MonkeyPatch) -> None:
    said = "unexpected EOF\nmain.runBackup\n\tcmd_backup.go:560\nruntime.goexit\n\truntime/asm_amd64.s:1700\n"
    monkeypatch.setattr(repository, "run", lambda *_, **__: Result("restic", 1, "", said))
    with pytest.raises(HostError, match=r"^b: unexpected EOF$"):
        repository.restic(Repository("b", ""), "backup")
