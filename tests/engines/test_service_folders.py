"""Programs of engines that run as root beside folders of services: what lies there is never root's own word."""

import os
import subprocess
from pathlib import Path
from typing import Any

import pytest

from holdfast import catalog
from holdfast.core.contract.probes import own_collector
from holdfast.core.contract.templates import render
from holdfast.engines.backup.restic.service import placing
from holdfast.engines.database.postgres.service import restored_copy
from holdfast.engines.metrics.prometheus.service import members
from holdfast.engines.system.base.service import reserve
from holdfast.engines.system.pki.service import renew
from holdfast.host import files
from holdfast.host.errors import HostError
from tests.support.archives import let_everybody_in
from tests.support.probing import collect

AS_ROOT = pytest.mark.skipif(os.geteuid() != 0, reason="only root can become somebody else")
NOBODY = 65534


@pytest.fixture
def own(tmp_path: Path) -> Path:
    """The folder of a service, beside one of root's."""
    (tmp_path / "etc").mkdir()
    (tmp_path / "etc/shadow").write_text("secret")
    (tmp_path / "own").mkdir()
    return tmp_path / "own"


def secret(own: Path) -> tuple[list[str], str, int]:
    """What is in the folder of root's."""
    shadow = own.parent / "etc/shadow"
    return sorted(each.name for each in shadow.parent.iterdir()), shadow.read_text(), shadow.stat().st_uid


def test_metrics_are_written_through_no_link(own: Path) -> None:
    before, probes = secret(own), own.parent / "probes.json"
    probes.write_text("[]")
    (own / "members.prom").symlink_to("../etc/shadow")
    members.main(str(probes), str(own / "members.prom"))
    assert not (own / "members.prom").is_symlink()
    (own / "node").symlink_to("../etc")
    with pytest.raises(files.UnsafePathError):
        members.main(str(probes), str(own / "node/members.prom"))
    assert secret(own) == before


@pytest.mark.parametrize("engine", ["postgres", "pgbackrest"])
def test_a_probe_reads_a_note_through_no_link(own: Path, engine: str) -> None:
    note = own / "note"
    options: dict[str, Any] = {
        "postgres": {"url": "", "paths": {"hold": str(note)}, "psql_argv": [], "query": ""},
        "pgbackrest": {"databases": {}, "standby_file": "", "state": {"documents": {"last_run": str(note)}}},
    }
    collector = own_collector(catalog.COMPONENTS[engine], **options[engine])
    own.chmod(0o777)
    note.write_text('{"text": "its own words"}')
    assert "its own words" in str(collect(collector))
    note.unlink()
    note.symlink_to("../etc/shadow")
    assert "it is not followed" in collect(collector)["error"]


def test_forged_version_flags_are_gone_before_an_update_of_mariadb(own: Path) -> None:
    before = secret(own)
    script = "query() { echo 11.8.3; }\n" + render(
        "holdfast.engines.database.mariadb", "flags.sh.j2", names={"data": own}
    )
    for name in ("debian-99.flag", "undo_001", "ibdata1"):
        (own / name).touch()
    (own / "debian-8.0.flag").symlink_to("../etc")
    (own / "debian-11.8.flag").symlink_to("../etc/new")
    for _ in range(2):
        subprocess.run(["sh", "-c", script.replace("dpkg-query", "query")], check=True)
        assert sorted(each.name for each in own.iterdir()) == ["debian-11.8.flag", "ibdata1", "undo_001"]
    assert secret(own) == before


def test_the_reserve_of_a_disk_takes_no_place_of_a_file(own: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    before, place = secret(own), own / ".holdfast-reserve"
    place.symlink_to("../etc/new")
    monkeypatch.setattr(reserve, "measure_disk", lambda _: (own, 1000, 900))
    reserve.adjust_reserves([place])
    assert secret(own) == before
    monkeypatch.setattr(reserve, "measure_disk", lambda _: (own, 1000, 1))
    reserve.adjust_reserves([place])
    assert not os.path.lexists(place)


@AS_ROOT
def test_a_certificate_is_given_away_by_no_name(own: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Whoever owns the folder exchanges the fresh file while it is being written."""
    before, give = secret(own), os.fchown

    def exchanged(*words: Any) -> None:
        (draft,) = own.iterdir()
        draft.unlink()
        draft.symlink_to("../etc/shadow")
        give(*words)

    monkeypatch.setattr(os, "fchown", exchanged)
    renew.write_file(own / "host.pem", "key", "nobody", "nogroup")
    assert (own / "host.pem").is_symlink()
    assert secret(own) == before


@AS_ROOT
def test_a_copy_of_a_database_is_never_run_as_root(own: Path) -> None:
    with pytest.raises(SystemExit, match="belongs to root"):
        restored_copy.become_data_owner(own.parent / "etc")


@AS_ROOT
def test_files_come_back_by_the_hand_of_their_owner(own: Path, tmp_path: Path) -> None:
    """An application that makes a link of one of its folders gets nothing of root's by a restore."""
    before, fresh = secret(own), tmp_path / "fresh"
    (fresh / "sub").mkdir(parents=True)
    (fresh / "sub/shadow").write_text("of the backup")
    (fresh / "link").symlink_to("sub")
    (own / "sub").symlink_to("../etc")
    (own / "gone").write_text("newer")
    subprocess.run(["chown", "-hR", f"{NOBODY}:{NOBODY}", own, fresh], check=True)
    let_everybody_in(tmp_path)
    placing.run_as_owner(
        own.lstat(), fresh, lambda: placing.move_into_folder(own, [str(own / "gone")], only_missing=False)
    )
    assert secret(own) == before
    assert (own / "sub/shadow").read_text() == "of the backup"
    assert (own / "link").readlink() == Path("sub")
    assert not (own / "gone").exists()
    # Only what is missing: what is there stays, whatever it is.
    (fresh / "sub").mkdir(exist_ok=True)
    (fresh / "sub/shadow").write_text("once more")
    placing.run_as_owner(own.lstat(), fresh, lambda: placing.move_into_folder(own, [], only_missing=True))
    assert (own / "sub/shadow").read_text() == "of the backup"
    with pytest.raises(HostError, match="PermissionError"):
        placing.run_as_owner(own.lstat(), fresh, lambda: placing.remove_path(tmp_path / "etc"))


def test_a_restore_brings_what_differs_and_no_more() -> None:
    found = [("/a", "restored"), ("/a/old", "unchanged"), ("/a/new [1]\n", "restored"), ("/empty", "restored")]
    assert placing.include_patterns([placing.Difference(action, item) for item, action in found]) == [
        "/a/new??1??",
        "/empty",
    ]


@pytest.mark.parametrize(("unchanged", "patterns"), [([], ["/*"]), (["/2026/02/old"], ["/2026/01"])])
def test_one_pattern_restores_a_whole_directory(unchanged: list[str], patterns: list[str]) -> None:
    found = [placing.Difference("unchanged", item) for item in unchanged]
    found += [placing.Difference("restored", f"/2026/01/{number}") for number in range(5)]
    assert placing.include_patterns([*found, placing.Difference("restored", "/2026")]) == patterns
