"""What lies under the machines of a lab, as values: names, nft text, what the kernel says, frames that wait."""

import json
import socket
from collections.abc import Iterator, Sequence
from pathlib import Path

import pytest

from holdfast.core.contract.hooks.faults import HYPERVISOR, Hypervisor, Injection
from holdfast.core.contract.probes import Output
from holdfast.host import records
from holdfast.testing.lab import disk, freezer, partitions, power, slow_disk, slow_link
from holdfast.testing.lab.computer import module_argv
from holdfast.testing.lab.frames import MAX_QUEUED_FRAMES, DelayQueue
from holdfast.testing.lab.hypervisor import LabHypervisor
from holdfast.testing.lab.plan import LabError, LabPlan, MachinePlan, delayed_link_name, link_name, table_name

PLAN = LabPlan(
    name="shop",
    network="10.77.0.0/24",
    machines=tuple(MachinePlan(name, f"10.77.0.1{number}") for number, name in enumerate("abc", 1)),
    packages=("nginx",),
    authorized_key="ssh-ed25519 AAAA",
    reserved=("10.77.0.10",),
)
HYPERVISOR_OF_LAB: Hypervisor = LabHypervisor(PLAN)
A, B = (f'{{ "{link_name("shop", host)}", "{delayed_link_name("shop", host)}" }}' for host in "ab")


def text(injection: Injection) -> str:
    """The one nft text of an injection."""
    ((program, script),) = injection.inject
    assert program == "nft"
    return script


def rules(injection: Injection) -> dict[str, list[str]]:
    """The rules of each chain of an injection."""
    found: dict[str, list[str]] = {}
    chain = ""
    for line in text(injection).splitlines():
        if line.startswith("  chain "):
            chain = line.split()[1]
        elif line.startswith("    ") and not line.startswith("    type filter"):
            found.setdefault(chain, []).append(line.strip())
    return found


def test_a_cut_between_two_machines_has_a_direction() -> None:
    assert rules(HYPERVISOR_OF_LAB.cut((("a", "b"),))) == {"forward": [f"iifname {A} oifname {B} counter drop"]}


def test_a_machine_cut_off_from_all_keeps_our_ssh() -> None:
    assert rules(HYPERVISOR_OF_LAB.cut((("a", ""), ("", "a")))) == {
        "forward": [f"oifname {A} counter drop", f"iifname {A} counter drop"],
        "input": [
            f"iifname {A} ip saddr 10.77.0.11 ip daddr 10.77.0.1 tcp sport 22 accept",
            f"iifname {A} arp saddr ip 10.77.0.11 arp daddr ip 10.77.0.1 accept",
            f"iifname {A} counter drop",
        ],
        "output": [
            f"oifname {A} ip saddr 10.77.0.1 ip daddr 10.77.0.11 tcp dport 22 accept",
            f"oifname {A} arp saddr ip 10.77.0.1 arp daddr ip 10.77.0.11 accept",
            f"oifname {A} counter drop",
        ],
    }


def test_a_machine_cut_off_one_way_still_hears() -> None:
    assert set(rules(HYPERVISOR_OF_LAB.cut((("a", ""),)))) == {"forward", "input"}


def test_the_same_cut_has_the_same_table_and_another_cut_another() -> None:
    one, same = HYPERVISOR_OF_LAB.cut((("a", "b"), ("b", "a"))), HYPERVISOR_OF_LAB.cut((("b", "a"), ("a", "b")))
    assert one.heal == same.heal
    others = [
        HYPERVISOR_OF_LAB.cut((("a", "b"),)),
        HYPERVISOR_OF_LAB.drop_frames(("a",), 30),
        HYPERVISOR_OF_LAB.drop_frames(("b",), 30),
    ]
    tables = {injection.heal for injection in (one, *others)}
    assert len(tables) == 4


def test_a_table_is_put_in_force_as_a_whole_and_removed_whether_it_is_there_or_not() -> None:
    injection = HYPERVISOR_OF_LAB.cut((("a", "b"),))
    ((_, heal),) = injection.heal
    table = heal.split()[2]
    assert table.startswith(f"{table_name('shop')}_")
    assert heal == f"table bridge {table}\ndelete table bridge {table}\n"
    assert text(injection).startswith(heal)
    assert injection.evidence[0].argv == ("nft", "-j", "list", "table", "bridge", table)


def test_loss_goes_both_ways() -> None:
    lossy = rules(HYPERVISOR_OF_LAB.drop_frames(("a",), 30))
    share = "numgen random mod 100 < 30 counter drop"
    assert lossy["forward"] == [f"iifname {A} {share}", f"iifname != {A} oifname {A} {share}"]
    assert lossy["input"][-1] == f"iifname {A} numgen random mod 100 < 30 counter drop"


def test_between_two_machines_that_share_a_loss_a_frame_is_lost_once() -> None:
    both = "{ " + ", ".join(each.strip("{ }") for each in (A, B)) + " }"
    lossy = rules(HYPERVISOR_OF_LAB.drop_frames(("a", "b"), 30))
    assert [rule.partition(" numgen")[0] for rule in lossy["forward"]] == [
        f"iifname {both}",
        f"iifname != {both} oifname {both}",
    ]
    assert len(lossy["input"]) == len(lossy["output"]) == 5


def test_what_makes_no_sense_is_refused() -> None:
    for percent in (0, 101):
        with pytest.raises(LabError, match="from 1 to 100"):
            HYPERVISOR_OF_LAB.drop_frames(("a",), percent)
    with pytest.raises(LabError, match="there are: a, b, c"):
        HYPERVISOR_OF_LAB.cut((("a", "x"),))
    for ask in (
        HYPERVISOR_OF_LAB.power_off,
        HYPERVISOR_OF_LAB.freeze,
        lambda host: HYPERVISOR_OF_LAB.delay(host, 10, 0),
    ):
        with pytest.raises(LabError, match="no machine 'x'"):
            ask("x")


def listed(*packets: int) -> Output:
    rules = [
        {"rule": {"expr": [{"match": {}}, {"counter": {"packets": each, "bytes": 9}}, {"drop": None}]}}
        for each in packets
    ]
    accepted = {"rule": {"expr": [{"match": {}}, {"accept": None}]}}
    return Output(0, json.dumps({"nftables": [{"metainfo": {}}, {"chain": {}}, accepted, *rules]}))


def test_frames_that_were_dropped_are_evidence() -> None:
    read = HYPERVISOR_OF_LAB.cut((("a", "b"),)).evidence[0].read
    assert read(listed(1200, 4)) == "1,204 frames dropped"
    assert read(listed(0, 0)) == ""
    assert read(Output(1, stderr="No such file or directory")) == ""


def test_evidence_of_power_and_ice() -> None:
    off, ice = HYPERVISOR_OF_LAB.power_off("a").evidence[0].read, HYPERVISOR_OF_LAB.freeze("a").evidence[0].read
    assert off(Output(0, "off\n")) == "a has no process and no network link"
    assert [off(each) for each in (Output(0, "on\n"), Output(0), Output(1, "off\n"))] == ["", "", ""]
    assert ice(Output(0, "frozen 1\n")) == "all processes of a are frozen"
    assert [ice(each) for each in (Output(0, "frozen 0\n"), Output(0), Output(1))] == ["", "", ""]


def test_evidence_of_delay() -> None:
    read = HYPERVISOR_OF_LAB.delay("a", 50, 10).evidence[0].read
    assert read(Output(0, "1234\n")) == "1,234 frames delayed"
    assert [read(each) for each in (Output(0, "0\n"), Output(1))] == ["", ""]


def test_evidence_of_a_slow_disk_is_the_limit_in_force() -> None:
    read = HYPERVISOR_OF_LAB.slow_disk("a", 100).evidence[0].read
    assert read(Output(0, "100 0.104")) == "100 writes per second reach the disk of a, and a test write took 0.10 s"
    assert [read(each) for each in (Output(0, "0 0.3"), Output(0, ""), Output(1, "100 0.1"))] == ["", "", ""]


def test_limits_are_taken_off_all_devices_that_ever_had_one(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    limits: dict[str, str] = {}
    number = "7:1"

    def run(argv: Sequence[str]) -> str:
        limit, _, *numbers = argv[argv.index("holdfast-lab") + 1 :]
        limits.update(dict.fromkeys(numbers, limit))
        return ""

    monkeypatch.setattr(slow_disk, "run", run)
    monkeypatch.setattr(slow_disk, "CGROUPS", tmp_path)
    monkeypatch.setattr(slow_disk, "machine_directory", lambda *_: tmp_path)
    monkeypatch.setattr(disk, "loop_device_number", lambda _: number)
    assert slow_disk.unthrottle_all("shop", ["a"]) == []
    slow_disk.main(["slow", "shop", "a", "100"])
    number = "7:4"  # It was off and on again, and is made slow once more.
    slow_disk.main(["slow", "shop", "a", "100"])
    assert limits == {"7:1": "100", "7:4": "100"}
    assert slow_disk.unthrottle_all("shop", ["a"]) == ["slow disk of a"]
    assert limits == {"7:1": "0", "7:4": "0"}
    assert slow_disk.unthrottle_all("shop", ["a"]) == []
    number = ""
    with pytest.raises(LabError, match="the disk of a is not in use"):
        slow_disk.main(["slow", "shop", "a", "100"])


def test_blows_fall_underneath_and_can_be_undone() -> None:
    lines = (HYPERVISOR_OF_LAB.delay("a", 50, 10), HYPERVISOR_OF_LAB.drop_frames(("a",), 10))
    injections = (
        HYPERVISOR_OF_LAB.power_off("a"),
        HYPERVISOR_OF_LAB.freeze("a"),
        HYPERVISOR_OF_LAB.slow_disk("a", 100),
        *lines,
    )
    assert {injection.host for injection in injections} == {HYPERVISOR}
    assert not any(injection.is_one_off for injection in injections)


def test_a_frozen_machine_is_silent_too() -> None:
    (program, script), freeze = HYPERVISOR_OF_LAB.freeze("a").inject
    assert (program, freeze) == ("nft", module_argv("freezer", "freeze", "shop", "a"))
    assert "accept" not in script
    assert script.count("counter drop") == 4


def test_power_comes_back_without_a_cluster_file() -> None:
    (heal,) = HYPERVISOR_OF_LAB.power_off("a").heal
    assert heal[1:4] == ("-I", "-m", "holdfast.testing.lab.power_on")
    assert heal[5] == "a"
    plan = records.parse(LabPlan, heal[4])
    assert (plan.machines, plan.network, plan.reserved) == (PLAN.machines, PLAN.network, PLAN.reserved)
    assert plan.packages == ()


def test_commands_name_modules_that_can_be_run() -> None:
    lab = HYPERVISOR_OF_LAB
    injections = (lab.slow_disk("a", 100), lab.freeze("a"), lab.power_off("a"), lab.delay("a", 10, 1))
    modules = {each.inject[-1][3] for each in injections}
    assert modules == {each.__name__ for each in (slow_disk, freezer, power, slow_link)}


def test_what_the_lab_cannot_do_is_said() -> None:
    assert LabHypervisor(PLAN).unavailable_reason("teleport")


def test_fault_tables_of_this_lab_are_found_among_others() -> None:
    ours, other = f"{table_name('shop')}_1234abcd", f"{table_name('bare')}_1234abcd"
    listing = f"table bridge {ours}\ntable bridge {other}\ntable bridge filter\n"
    assert partitions.parse_fault_tables("shop", listing) == [ours]
    assert partitions.parse_fault_tables("shop", "") == []


def test_a_cut_that_is_only_tried_is_never_listed() -> None:
    tried = partitions.drop_random_frames(PLAN, ("a",), 50).check_argv
    assert tried[:2] == ("nft", "--check")
    assert "delete" not in tried[2]


@pytest.mark.parametrize(
    ("lines", "group"),
    [
        ("1:cpu:/\n0::/holdfast/shop/a/supervisor\n", "holdfast/shop/a"),
        ("0::/system.slice/holdfast-lab-x.service/payload\n", "system.slice/holdfast-lab-x.service"),
        ("0::/system.slice/holdfast-lab-x.service\n", "system.slice/holdfast-lab-x.service"),
    ],
)
def test_the_control_group_of_a_whole_machine(lines: str, group: str) -> None:
    assert freezer.parse_machine_cgroup(lines) == group


@pytest.fixture
def cables() -> Iterator[tuple[socket.socket, socket.socket]]:
    pair = socket.socketpair()
    yield pair
    for each in pair:
        each.close()


def test_frames_wait_for_their_time_and_keep_their_order(cables: tuple[socket.socket, socket.socket]) -> None:
    lag = DelayQueue(delay_s=0.5, jitter_s=0.0, seed="x")
    for number in range(3):
        lag.push(b"%d" % number, cables[0], now_s=10.0)
    assert lag.wait_s(10.2) == pytest.approx(0.3)
    assert lag.pop_due(10.4) == []
    assert [frame for frame, _ in lag.pop_due(10.5)] == [b"0", b"1", b"2"]
    assert lag.wait_s(11.0) is None


def test_jitter_is_bounded_and_the_same_every_time(cables: tuple[socket.socket, socket.socket]) -> None:
    def order() -> list[bytes]:
        lag = DelayQueue(delay_s=0.5, jitter_s=0.2, seed="x")
        for number in range(50):
            lag.push(b"%d" % number, cables[0], now_s=10.0)
        assert lag.pop_due(10.3) == []
        return [frame for frame, _ in lag.pop_due(10.7)]

    assert len(order()) == 50
    assert order() == order() != [b"%d" % number for number in range(50)]


def test_a_full_cable_loses_what_comes(cables: tuple[socket.socket, socket.socket]) -> None:
    lag = DelayQueue(delay_s=0.0, jitter_s=0.0, seed="x")
    for _ in range(MAX_QUEUED_FRAMES + 5):
        lag.push(b"x", cables[0], now_s=10.0)
    assert len(lag.pop_due(10.0)) == MAX_QUEUED_FRAMES
