"""A full disk: what is kept for it, when it is given away, and what is said of who fills it."""

import errno
import json
import os
import shutil
from pathlib import Path
from types import SimpleNamespace

import pytest

from holdfast.core.contract.probes import Answer, State
from holdfast.core.service import act
from holdfast.core.service.entry import main
from holdfast.core.service.requests import ACT
from holdfast.core.service.reserve import release_reserve_if_full
from holdfast.engines.system.base.readings import read_host
from holdfast.engines.system.base.service.reserve import (
    MAIN_RESERVE,
    MIB,
    describe_usage,
    due_action,
    largest_leaves,
    mounted_below,
    reserve_paths,
    reserve_size_mib,
)
from holdfast.host.mounts import parse_mount_points

MOUNTS = """overlay / overlay rw 0 0
/dev/sdb1 /var/lib/postgresql ext4 rw,relatime 0 0
tmpfs /var/lib/scratch tmpfs rw 0 0
overlay /var/lib/mysql ext4 rw,nosymfollow 0 0
/dev/sdc1 /home xfs rw 0 0
/dev/sdd1 /var/lib/holdfast ext4 rw 0 0
"""


def test_each_disk_with_data_has_a_reserve() -> None:
    assert reserve_paths(MOUNTS) == [MAIN_RESERVE, Path("/var/lib/postgresql/.holdfast-reserve")]


def test_a_folder_that_is_only_mounted_against_links_is_no_disk_for_a_preflight() -> None:
    assert "/var/lib/mysql" not in parse_mount_points(MOUNTS)
    assert "/var/lib/mysql" in parse_mount_points(MOUNTS + "/dev/sde1 /var/lib/mysql xfs rw,nosymfollow 0 0")
    assert "/etc/hosts" in parse_mount_points(MOUNTS + "overlay /etc/hosts overlay ro 0 0")


@pytest.mark.parametrize(
    ("free_mib", "there", "what"),
    [(0, True, "release"), (99, True, "release"), (150, True, ""), (390, False, ""), (1300, False, "make")],
)
def test_a_reserve_goes_when_the_disk_is_full_and_comes_back_with_room(free_mib: int, there: bool, what: str) -> None:
    assert due_action(8000, free_mib, there) == what


@pytest.mark.parametrize("total_mib", [2_000, 8_000, 20_000, 4_000_000])
def test_making_or_releasing_a_reserve_asks_for_nothing_more(total_mib: int) -> None:
    size = reserve_size_mib(total_mib)
    for free in range(0, 5 * size, max(size // 50, 1)):
        if due_action(total_mib, free, has_reserve=False) == "make":
            assert due_action(total_mib, free - size, has_reserve=True) == ""
        if due_action(total_mib, free, has_reserve=True) == "release":
            assert due_action(total_mib, free + size, has_reserve=False) == ""


def test_who_fills_a_disk_is_named_as_deep_as_it_goes() -> None:
    sizes = [(7900, "/"), (6100, "/var"), (6000, "/var/lib/db"), (5000, "/var/lib/db/log"), (900, "/root/old.iso")]
    assert largest_leaves(sizes) == [(5000, "/var/lib/db/log"), (900, "/root/old.iso")]


def test_what_fills_a_disk_is_found_on_it(tmp_path: Path) -> None:
    (tmp_path / "root").mkdir()
    assert describe_usage(tmp_path, 10) == "many small files"
    (tmp_path / "root/import.csv").write_bytes(b"x" * 3 * MIB)
    assert describe_usage(tmp_path, 10).startswith(f"{tmp_path}/root/import.csv (3")


def test_other_disks_are_not_looked_at() -> None:
    found = ["/home", "/var/lib/holdfast", "/var/lib/postgresql", "/var/lib/scratch"]
    assert mounted_below(Path("/"), MOUNTS) == found
    assert mounted_below(Path("/var/lib/postgresql"), MOUNTS) == []


def host(disk: str, failed: str = "") -> Answer:
    return {"system": "running", "failed": failed, "disk": disk, "container": "systemd-nspawn"}


def test_a_disk_warns_before_it_is_full_with_the_room_that_is_left() -> None:
    assert read_host(host("/:41:5:4096MB")).warning == ""
    scarce = read_host(host("/:93:5:512MB /var/log:41:5:4096MB"))
    assert (scarce.state, "512 MB left" in scarce.warning) == (State.OK, True)
    full = read_host(host("/:100:5:0MB"))
    assert (full.state, "0 MB left" in full.reason, "apply" in full.remedy) == (State.DEGRADED, True, True)
    assert read_host(host("/:41:100:4096MB")).state is State.DEGRADED


@pytest.mark.parametrize(("free_mib", "kept"), [(0, False), (4000, True)])
def test_an_apply_makes_room_for_its_own_files(
    free_mib: int, kept: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("holdfast.host.ledger.LEDGER", tmp_path / "ledger.json")
    monkeypatch.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(free=free_mib * MIB))
    reserve = tmp_path / MAIN_RESERVE.name
    reserve.touch()
    release_reserve_if_full()
    assert reserve.exists() == kept


def test_a_disk_without_any_room_is_named_and_not_its_number(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    def full(_: object) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr(act, "answer", full)
    with pytest.raises(SystemExit):
        main({"ask": "act", "module": ACT.module}, keep_running=False)
    assert "free some space" in json.loads(capsys.readouterr().out)["reason"]


def test_a_deleted_file_that_is_still_open_is_named_with_its_process(tmp_path: Path) -> None:
    path = tmp_path / "export.tmp"
    path.write_bytes(b"x" * 3 * MIB)
    with path.open():
        path.unlink()
        assert describe_usage(tmp_path, 10) == f"{path}, deleted but held open by process {os.getpid()} (3 MB)"
