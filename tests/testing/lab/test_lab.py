"""The lab's plans, names and readers: nothing here makes a machine."""

import dataclasses
import fcntl
import json
import os
import subprocess
from pathlib import Path
from typing import Any

import pytest

from holdfast.common.debian import STABLE, Debian
from holdfast.testing.lab import computer, disk, image, lab, machine, network, owner, plan, processes
from holdfast.testing.lab.plan import LabError, LabPlan, MachinePlan


def a_plan(**changes: object) -> LabPlan:
    base = LabPlan(
        name="shop",
        network="10.77.0.0/24",
        machines=(MachinePlan("a", "10.77.0.11"), MachinePlan("b", "10.77.0.12")),
        packages=("nginx-light", "etcd-server"),
        authorized_key="ssh-ed25519 AAAA operator",
        reserved=("10.77.0.10",),
    )
    return dataclasses.replace(base, **changes)  # type: ignore[arg-type]


def test_kernel_names_fit_and_tell_labs_apart() -> None:
    names = [
        name
        for lab in ("shop", "shop-two", "s" * 31)
        for name in (plan.bridge_name(lab), plan.link_name(lab, "a"), plan.link_name(lab, "h" * 63))
    ]
    assert max(map(len, names)) <= 15
    assert len(set(names)) == len(names)


def test_bridge_address_is_local_and_unicast() -> None:
    first = int(plan.bridge_mac("shop").split(":")[0], 16)
    assert len(plan.bridge_mac("shop").split(":")) == 6
    assert first & 0b11 == 0b10


def test_gateway_is_the_first_address_nobody_uses() -> None:
    assert plan.gateway(a_plan()) == "10.77.0.1"
    taken = a_plan(reserved=("10.77.0.1",), machines=(MachinePlan("a", "10.77.0.2"),))
    assert plan.gateway(taken) == "10.77.0.3"


def test_a_full_network_has_no_gateway() -> None:
    full = a_plan(network="10.77.0.8/30", reserved=("10.77.0.9",), machines=(MachinePlan("a", "10.77.0.10"),))
    with pytest.raises(LabError, match="larger network"):
        plan.check_plan(full)


@pytest.mark.parametrize(
    ("changes", "complaint"),
    [
        ({"name": "Shop"}, "lab name"),
        ({"name": "../shop"}, "lab name"),
        ({"name": "s" * 41}, "lab name"),
        ({"network": "10.77.0.1/24"}, "not an IPv4 network"),
        ({"other_networks": ("10.77.0.128/25",)}, "overlap"),
        ({"network": "somewhere"}, "not an IPv4 network"),
        ({"machines": (MachinePlan("a", "10.78.0.1"),)}, "not a host address"),
        ({"machines": (MachinePlan("a", "10.77.0.255"),)}, "not a host address"),
        ({"machines": (MachinePlan("a/b", "10.77.0.11"),)}, "machine name"),
        ({"machines": (MachinePlan("a", "10.77.0.11"), MachinePlan("a", "10.77.0.12"))}, "used twice"),
        ({"machines": (MachinePlan("a", "10.77.0.11"), MachinePlan("b", "10.77.0.11"))}, "used twice"),
        ({"authorized_key": "ssh-ed25519 A\nssh-ed25519 B"}, "SSH key"),
    ],
)
def test_a_plan_that_cannot_be_is_refused(changes: dict[str, object], complaint: str) -> None:
    with pytest.raises(LabError, match=complaint):
        plan.check_plan(a_plan(**changes))


def test_a_sound_plan_is_accepted() -> None:
    plan.check_plan(a_plan())


def test_what_is_made_does_not_move() -> None:
    before = plan.layout(a_plan())
    grown = a_plan(machines=(*a_plan().machines, MachinePlan("c", "10.77.0.13")))
    plan.refuse_change("shop", before, plan.layout(grown))
    moved = a_plan(machines=(MachinePlan("a", "10.77.0.21"), MachinePlan("b", "10.77.0.12")))
    with pytest.raises(LabError, match=r"machine a 10\.77\.0\.11, but now needs 10\.77\.0\.21"):
        plan.refuse_change("shop", before, plan.layout(moved))


def test_the_image_is_named_by_what_is_in_it() -> None:
    name = image.required_contents(a_plan()).name
    assert (
        name == image.required_contents(a_plan(packages=("etcd-server", "nginx-light", "python3"), name="other")).name
    )
    assert name != image.required_contents(a_plan(packages=("etcd-server",))).name
    assert name != image.required_contents(a_plan(commands=(("sh", "-c", "make"),))).name
    assert image.required_contents(a_plan(packages=())) == image.ImageContents()
    assert name != image.required_contents(a_plan(debian=Debian.FORKY)).name


def test_the_image_has_what_every_machine_needs() -> None:
    include = next(option for option in image.bootstrap_argv(STABLE) if option.startswith("--include="))
    assert {"openssh-server", "python3", "systemd"} <= set(include.removeprefix("--include=").split(","))
    assert image.required_contents(a_plan()).packages == {"nginx-light", "etcd-server"}


def test_an_image_is_built_on_the_largest_one_that_has_nothing_else() -> None:
    def having(packages: str, commands: str = "") -> image.ImageContents:
        return image.ImageContents(frozenset(packages), frozenset(commands))

    built = [having("a"), having("ab"), having("abx"), having("abc", "y")]
    assert image.choose_parent(having("abcd"), built) == having("ab")
    assert image.choose_parent(having("abcd", "y"), built) == having("abc", "y")
    assert image.choose_parent(having("b"), built) == image.ImageContents()
    of_another_release = dataclasses.replace(having("abcd"), debian=Debian.BOOKWORM)
    assert image.choose_parent(of_another_release, built) == image.ImageContents(debian=Debian.BOOKWORM)


def test_a_failed_build_is_reported_by_its_complaints() -> None:
    log = "I: installing\nReading lists\nE: Unable to locate package nope\nI: cleaning\n"
    assert image.extract_errors(log) == "  E: Unable to locate package nope"
    assert image.extract_errors("one\ntwo\n") == "one\ntwo"


def interface(name: str, address: str, prefix: int) -> dict[str, Any]:
    return {"ifname": name, "addr_info": [{"local": address, "prefixlen": prefix}]}


def test_overlapping_networks_are_found_but_not_our_own() -> None:
    interfaces: list[dict[str, Any]] = [
        interface("eth0", "192.168.1.2", 24),
        interface("vpn0", "10.0.0.1", 8),
        interface(plan.bridge_name("shop"), "10.77.0.1", 24),
        interface("hf-other", "10.77.0.129", 25),
        {"ifname": "down0"},
    ]
    found = network.find_overlaps(a_plan(), interfaces)
    assert found == [("vpn0", "10.0.0.1/8"), ("hf-other", "10.77.0.129/25")]


def test_only_traffic_that_leaves_the_bridge_is_masqueraded() -> None:
    rules = network.nft_rules(a_plan())
    assert f'ip saddr 10.77.0.0/24 oifname != "{plan.bridge_name("shop")}" masquerade' in rules
    assert rules.index("delete table") < rules.index("chain way_out")


def test_machines_get_no_resolver_that_only_this_computer_can_reach() -> None:
    text = "nameserver 127.0.0.53\nnameserver 9.9.9.9\nnameserver ::1\nsearch example.org\n"
    assert network.without_loopback_resolvers(text) == ["nameserver 9.9.9.9", "search example.org"]


def test_process_status_is_read() -> None:
    text = "Name:\tsystemd\nState:\tS (sleeping)\nPPid:\t4711\nNSpid:\t4712\t1\n"
    assert processes.parse_status(text) == processes.ProcessStatus(
        parent_pid=4711, is_zombie=False, inner_pid=1, has_program=False
    )
    ended = processes.parse_status("Name:\tsh\nState:\tZ (zombie)\nPPid:\t1\nNSpid:\t9\n")
    assert ended == processes.ProcessStatus(1, True, 0, False)
    assert processes.parse_status("") is None


def test_the_process_table_knows_this_process() -> None:
    assert processes.read_process_table()[os.getpid()].parent_pid == os.getppid()


def test_a_process_that_becomes_another_program_keeps_its_arguments() -> None:
    again = 'exec sh -c "$0" "$0" HERE'
    with subprocess.Popen(["sh", "-c", again, again, "HERE"]) as restless:
        try:
            assert all(b"HERE" in processes.read_cmdline(restless.pid) for _ in range(2000))
        finally:
            restless.kill()
    assert processes.read_cmdline(restless.pid) == [b""]


def test_a_machine_is_recognised_by_its_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    # Only root may look into the real folder.
    monkeypatch.setattr(processes, "LABS", tmp_path)
    argv = [argument.encode() for argument in machine.nspawn_argv("shop", "a")]
    assert processes.host_from_argv(argv, "shop") == "a"
    assert processes.host_from_argv(argv, "shop-two") is None
    assert processes.host_from_argv([b"systemd-nspawn", b"--directory=/"], "shop") is None
    assert processes.host_from_argv([b"cat", b"notes"], "shop") is None


def test_a_lock_is_held_until_it_is_left(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(computer, "STATE", tmp_path)
    monkeypatch.setattr(computer, "LOCKS", tmp_path / "locks")
    said: list[str] = []
    assert not computer.is_lock_held("image")
    with computer.locked("image", said.append):
        assert computer.is_lock_held("image")
        with computer.locked("network", said.append):
            assert computer.is_lock_held("network")
    assert not computer.is_lock_held("image")
    assert list((tmp_path / "locks").iterdir()) == []
    assert said == []


def test_a_failed_host_command_says_which_and_why() -> None:
    with pytest.raises(LabError, match=r"`ls /no-such-place` failed: .*No such file"):
        computer.run(["ls", "/no-such-place"])
    with pytest.raises(LabError, match="has no `no-such-command`"):
        computer.run(["no-such-command"])


def test_missing_programs_are_named_by_package(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    monkeypatch.setattr(computer, "find_program", lambda name: None if name in ("mmdebstrap", "nft") else name)
    assert computer.lab_obstacle() == "programs are missing: run apt-get install mmdebstrap nftables"
    monkeypatch.setattr(computer, "find_program", lambda name: None if name in ("apt-get", "nft") else name)
    assert "the equivalents of Debian's nftables, or use a virtual machine" in (computer.lab_obstacle() or "")


def test_without_root_there_is_no_lab(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(os, "geteuid", lambda: 1000)
    assert "sudo" in (computer.lab_obstacle() or "")


def test_images_in_use_are_kept(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for module in (computer, lab):
        monkeypatch.setattr(module, "STATE", tmp_path)
        monkeypatch.setattr(module, "LOCKS", tmp_path / "locks")
    for module in (image, lab):
        monkeypatch.setattr(module, "IMAGES", tmp_path / "images")
    monkeypatch.setattr(lab, "LABS", tmp_path / "labs")
    monkeypatch.setattr(lab, "require_lab", lambda: None)
    for name in ("used", "below", "unused", "half.tmp"):
        (tmp_path / "images" / name / "rootfs").mkdir(parents=True)
    (tmp_path / "images/used" / image.METADATA_FILE).write_text('{"parent": "below"}')
    (tmp_path / "labs/shop/machines/a").mkdir(parents=True)
    (tmp_path / "labs/shop/machines/a/image").write_text("used")
    lab.remove_images()
    assert {path.name for path in (tmp_path / "images").iterdir()} == {"used", "below"}
    (tmp_path / "labs/shop/machines/a/image").unlink()
    lab.remove_images()
    assert not (tmp_path / "images").exists()


def test_this_computers_file_system_is_never_shut_down(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Before its disk is mounted, a machine's mount point is a folder of this computer."""
    monkeypatch.setattr(fcntl, "ioctl", lambda *_: pytest.fail("the shutdown was sent"))
    monkeypatch.setattr(disk, "LABS", tmp_path)
    (tmp_path / disk.MOUNT).mkdir()
    (tmp_path / disk.IMAGE).touch()
    with disk.open_mount(tmp_path, os.getpid()) as descriptor:
        assert descriptor is not None
        with pytest.raises(LabError, match="refused"):
            disk.shut_down(descriptor, tmp_path)


# Whose a lab is


@pytest.fixture
def labs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setattr(owner, "LABS", tmp_path / "labs")
    return tmp_path / "labs"


def a_lab(labs: Path, name: str, key: str, **note: str) -> None:
    keys = labs / name / "machines/a/upper/root/.ssh/authorized_keys"
    keys.parent.mkdir(parents=True)
    keys.write_text(f"{key}\n")
    (labs / name / "lab.json").write_text(json.dumps({"network": "10.77.0.0/24"} | note))


def test_clusters_of_one_name_in_two_folders_have_two_labs(labs: Path, tmp_path: Path) -> None:
    one, two = tmp_path / "one", tmp_path / "two"
    one.mkdir()
    mine = owner.lab_name("shop", one, "key")
    assert mine != owner.lab_name("shop", two, "key")
    a_lab(labs, mine, "key", folder=str(one))
    assert owner.lab_name("shop", one, "another key") == mine
    assert owner.lab_name("renamed", one, "key") == mine
    # A copy of the folder has its key, too.
    assert owner.lab_name("shop", two, "key") != mine


def test_a_lab_without_its_folder_is_its_whose_key_opens_it(labs: Path, tmp_path: Path) -> None:
    a_lab(labs, "shop", "old key")
    a_lab(labs, "shop-12345678", "moved key", folder=str(tmp_path / "gone"))
    assert owner.lab_name("shop", tmp_path, "old key") == "shop"
    assert owner.lab_name("shop", tmp_path, "moved key") == "shop-12345678"
    assert owner.lab_name("shop", tmp_path, "").startswith("shop-")
    assert owner.lab_name("shop", tmp_path, "") not in ("shop", "shop-12345678")
