"""The preflight: fit servers pass in silence, each mistake is named, and only a certain one is refused."""

import asyncio
import json
import socket
from collections.abc import Iterable
from dataclasses import replace
from functools import cache
from pathlib import Path
from typing import Any

import pytest

from holdfast.common.debian import STABLE
from holdfast.common.finding import Finding
from holdfast.config.load import load
from holdfast.config.spec import Spec
from holdfast.core import agent
from holdfast.core.contract.probes import Output
from holdfast.core.design.design import Design, make_design
from holdfast.core.fleet import Fleet, inspect_hosts
from holdfast.core.preflight import machine, network, system
from holdfast.core.preflight.examine import judge_hosts, judge_network
from holdfast.core.preflight.findings import Check, merge_obstacles
from holdfast.core.preflight.machine import GB, MB
from holdfast.core.preflight.service import facts as gathering
from holdfast.core.preflight.service import sources
from holdfast.core.preflight.service.echo import ECHO
from holdfast.core.preflight.service.reach import NO_ANSWER, Prober
from holdfast.core.preflight.types import (
    Connectivity,
    Echo,
    Identity,
    InterfaceInfo,
    Listener,
    PackageState,
    PathStatus,
    PreflightFacts,
    Route,
    Target,
)
from holdfast.ssh.local import LocalWire
from tests.support.cluster_files import example_design
from tests.support.fake_wire import FakeWire

ADDRESSES = {"a": "10.77.0.11", "b": "10.77.0.12", "c": "10.77.0.13"}
VIP = "10.77.0.100"
DEBIAN = (
    "now=1000.5\nid=debian\ncodename=trixie\nname=Debian GNU/Linux 13 (trixie)\nsystemd=yes\n"
    "python3=yes\nip=yes\napt-get=yes\npython=True\n"
)
UBUNTU = DEBIAN.replace("debian", "ubuntu").replace("Debian GNU/Linux 13 (trixie)", "Ubuntu 22.04.5 LTS")
PACKAGES = PackageState(
    missing=("curl",), queried_sources=True, releases=("trixie", "trixie-security", "trixie-updates")
)
FIT = PreflightFacts(
    container=False,
    missing_capabilities=(),
    in_user_namespace=False,
    memory_bytes=1990 * MB,
    available_bytes=1700 * MB,
    paths=tuple(PathStatus(path, "/", "ext4", 20 * GB, 18 * GB, 10**6) for path in machine.REQUIRED_FREE),
    flush_s=0.001,
    packages=PACKAGES,
    synchronised=False,
    time_servers={"time.example.org": True},
    resolved_names={},
    default_route=True,
    macs_by_address={},
    listeners=(Listener("tcp", 22, "sshd", "ssh.service"),),
    conflicting_services={},
    running_units=("ssh.service",),
    failed_units=(),
    filters=(),
    needs_reboot=False,
    forwards_ports=True,
)


@cache
def shop() -> Design:
    return example_design()


def identity(host: str, *addresses: str, mtu: int = 1500, **other: Any) -> Identity:
    card = InterfaceInfo("eth0", mtu, addresses or (f"{ADDRESSES[host]}/24",))
    return replace(Identity(host, host, host, host, "amd64", (card,)), **other)


def mounted(path: str, **other: Any) -> dict[str, Any]:
    places = (replace(each, mount=path, **other) if each.path == path else each for each in FIT.paths)
    return {"paths": tuple(places)}


def apt(**other: Any) -> dict[str, Any]:
    return {"packages": replace(PACKAGES, **other)}


def judged(b: Identity | None = None, first: bool = True, **facts: Any) -> tuple[Finding, ...]:
    """Judge three servers, of which b differs."""
    identities = {host: identity(host) for host in ADDRESSES} | {"b": b or identity("b")}
    return merge_obstacles(judge_hosts(shop(), identities, {"a": FIT, "b": replace(FIT, **facts), "c": FIT}, first))


def verdicts(found: Iterable[Finding]) -> list[tuple[str, bool]]:
    return [(each.check, each.fails_preflight) for each in merge_obstacles(found)]


def test_fit_servers_pass_in_silence() -> None:
    assert judged() == ()
    assert judged(container=True, time_servers={}, **apt(missing=())) == ()
    assert judged(**mounted("/var/lib", free_inodes=None), **apt(to_remove=("systemd-timesyncd",))) == ()


@pytest.mark.parametrize(
    ("facts", "check", "refuses", "words"),
    [
        (
            {"missing_capabilities": ("CAP_NET_ADMIN",), "in_user_namespace": True},
            Check.CONTAINER,
            True,
            "CAP_NET_ADMIN",
        ),
        ({"modes": {"/tmp": 0o755, "/etc/passwd": 0o644}}, Check.MOUNT, True, "mode 755"),
        ({"masked_units": ("nginx.service",)}, Check.SERVICES, False, "masked nginx"),
        ({"used_data_folders": ("/var/lib/etcd",)}, Check.SERVICES, False, "earlier use"),
        ({"in_user_namespace": True}, Check.CONTAINER, False, "unprivileged"),
        ({"memory_bytes": 480 * MB}, Check.MEMORY, True, "480 MB"),
        ({"memory_bytes": 980 * MB}, Check.MEMORY, False, "980 MB"),
        ({"available_bytes": 90 * MB}, Check.MEMORY, False, "90 MB"),
        (mounted("/var/lib", free_bytes=300 * MB), Check.DISK, True, "/var/lib has 300 MB"),
        (mounted("/var/lib", size_bytes=100 * GB, free_bytes=9 * GB), Check.DISK, False, "9.0 GB"),
        (mounted("/var/log", free_inodes=0), Check.DISK, True, "0 free inodes"),
        (mounted("/usr", read_only=True, free_bytes=0), Check.MOUNT, True, "read-only"),
        (mounted("/opt", noexec=True), Check.MOUNT, True, "noexec"),
        (mounted("/tmp", noexec=True), Check.MOUNT, False, "noexec"),
        (mounted("/var/lib", kind="tmpfs"), Check.MOUNT, True, "reboot"),
        (mounted("/etc/hosts", immutable=True), Check.MOUNT, True, "cannot write to /etc/hosts"),
        ({"flush_s": 3.0}, Check.FLUSH, False, "3000 ms"),
        ({"time_servers": {"x": False}}, Check.CLOCK, True, "from x"),
        ({"time_servers": {"x": False, "y": True}}, Check.CLOCK, False, "from x"),
        ({"time_servers": {"x": False}, "synchronised": True}, Check.CLOCK, False, "from x"),
        ({"time_servers": {"x": False}, "container": True}, Check.CLOCK, False, "from x"),
        ({"resolved_names": None}, Check.DNS, False, "DNS"),
        ({"default_route": False}, Check.ADDRESS, False, "default route"),
        (apt(source_errors=("404",), update_fails=True), Check.PACKAGES, True, "404"),
        (apt(source_errors=("404",), update_fails=True, missing=()), Check.PACKAGES, False, "404"),
        (apt(source_errors=("silent",), install_error="no curl"), Check.PACKAGES, True, "silent"),
        (apt(source_errors=("silent",)), Check.PACKAGES, False, "silent"),
        (apt(install_error="no curl"), Check.PACKAGES, True, "no curl"),
        (apt(timed_out=True, releases=()), Check.PACKAGES, False, "did not finish"),
        (apt(releases=(), missing=()), Check.PACKAGES, False, "no source for Debian 13"),
        (apt(releases=("trixie",)), Check.PACKAGES, False, "security"),
        (apt(releases=(*PACKAGES.releases, "sid")), Check.PACKAGES, False, "sid"),
        (apt(unfinished=("vim",)), Check.PACKAGES, False, "interrupted"),
        (apt(unfinished=("vim",), locked_by="apt"), Check.PACKAGES, False, "in use"),
        ({"running_units": ("ufw.service",), "filters": ("ip filter",)}, Check.SERVICES, False, "ufw"),
        ({"filters": ("inet own",)}, Check.SERVICES, False, "inet own"),
        ({"failed_units": ("x.service",)}, Check.SERVICES, False, "x.service"),
        ({"listeners": (Listener("tcp", 443, "nc", "x.service"),)}, Check.PORTS, True, "443"),
        (
            {
                "listeners": (Listener("tcp", 443, "nc", "x.service"),),
                "conflicting_services": {"x.service": ("443",)},
            },
            Check.TAKEOVER,
            True,
            "443",
        ),
        ({"macs_by_address": {VIP: ("02:00:00:00:00:01",)}}, Check.VIP, True, "in use"),
        ({"macs_by_address": {ADDRESSES["b"]: ("02:00:00:00:00:01",)}}, Check.ADDRESS, False, "also answers"),
    ],
)
def test_a_mistake_on_a_server_is_named_once(facts: dict[str, Any], check: Check, refuses: bool, words: str) -> None:
    (found,) = judged(**facts)
    assert (found.check, found.fails_preflight, found.hosts) == (check, refuses, ("b",))
    assert words in found.message


@pytest.mark.parametrize(
    ("b", "expected"),
    [
        (identity("b", instance="a", machine_id="a"), [(Check.IDENTITY, True)]),
        (identity("b", machine_id="a"), [(Check.IDENTITY, False)]),
        (identity("b", architecture="arm64"), [(Check.ARCHITECTURE, True)]),
        (identity("b", "10.77.0.99/24"), [(Check.ADDRESS, True)]),
        (identity("b", "10.77.0.12/32"), [(Check.VIP, True)]),
        (identity("b", "10.77.0.12/24", f"{VIP}/32"), [(Check.VIP, True)]),
        (identity("b", mtu=1400), [(Check.MTU, False)]),
    ],
)
def test_a_server_that_is_not_what_the_file_says(b: Identity, expected: list[tuple[str, bool]]) -> None:
    assert verdicts(judged(b)) == expected


@pytest.mark.parametrize(
    ("database", "memory_bytes", "expected"),
    [
        ("{parameters: {shared_buffers: 4GB}}", 4 * GB, [(Check.MEMORY, False)]),
        ("{engine: galera, buffer_pool: 4gb}", 4 * GB, [(Check.MEMORY, False)]),
        ("{engine: galera, buffer_pool: 4gb, arbitrator: c}", 480 * MB, []),
    ],
)
def test_memory_is_held_against_what_the_file_gives_away(
    tmp_path: Path, database: str, memory_bytes: int, expected: list[tuple[str, bool]]
) -> None:
    file = tmp_path / "cluster.yaml"
    file.write_text(f"name: x\nhosts: {json.dumps(ADDRESSES)}\nlayers: {{database: {database}}}\n")
    assert verdicts(machine.check_memory(load(file), "c", replace(FIT, memory_bytes=memory_bytes))) == expected


def test_the_floating_address_of_a_running_cluster_is_not_in_the_way() -> None:
    assert judged(first=False, macs_by_address={VIP: ("02:00:00:00:00:01",)}) == ()


@pytest.mark.parametrize(
    ("output", "words"),
    [
        (Output(0, UBUNTU), "it runs Ubuntu 22.04.5 LTS, and this cluster needs Debian 13"),
        (Output(0, DEBIAN.replace("13", "12").replace("trixie", "bookworm")), "Debian GNU/Linux 12"),
        (Output(0, DEBIAN.replace("systemd=yes\n", "")), "systemd"),
        (Output(0, DEBIAN.replace("python3=yes\n", "")), "lacks python3"),
        (Output(0, DEBIAN.replace("True", "")), "standard library"),
        (Output(0, f"Welcome!\n{DEBIAN}"), "Welcome!"),
        (Output(1, stderr="sudo: a password is required\n"), "a password is required"),
    ],
)
def test_a_system_that_cannot_be_used_is_refused(output: Output, words: str) -> None:
    found = system.check_usable("a", system.SystemInfo(output, 0, 0), STABLE)
    assert found is not None
    assert found.fails_preflight
    assert words in found.message


def test_a_look_that_fails_on_another_system_says_so() -> None:
    def old_python(argv: tuple[str, ...], _stdin: bytes) -> Output:
        return Output(1, stderr="ImportError: Unpack") if argv == agent.ARGV else Output(0, UBUNTU)

    _, failures = asyncio.run(inspect_hosts(shop(), Fleet({"a": FakeWire("a", old_python)}, {}), {}, frozenset()))
    assert failures["a"].startswith("a: it runs Ubuntu")


@pytest.mark.parametrize(
    ("asked_s", "answered_s", "expected"),
    [(1000, 1001, []), (900, 1100, []), (1010, 1011, [False]), (9000, 9001, [True]), (-9001, -9000, [True])],
)
def test_a_slow_answer_is_no_wrong_clock(asked_s: float, answered_s: float, expected: list[bool]) -> None:
    greeting = system.SystemInfo(Output(0, DEBIAN), asked_s, answered_s)
    assert system.check_usable("a", greeting, STABLE) is None
    assert [each.fails_preflight for each in system.check_clock("a", greeting)] == expected


def test_only_new_hosts_are_targets_and_vrrp_is_tried_one_way() -> None:
    assert {target.host for _, target in network.list_required_paths(shop(), "abc", "c")} == {"c"}
    vrrp = [
        (source, each.host)
        for source, each in network.list_required_paths(shop(), "abc", "abc")
        if each.protocol == "vrrp"
    ]
    assert vrrp == [("a", "b"), ("b", "c"), ("c", "a")]


def test_with_wireguard_only_the_tunnel_is_tried_at_the_public_addresses(tmp_path: Path) -> None:
    file = tmp_path / "cluster.yaml"
    hosts = "{a: 192.0.2.1, b: 198.51.100.2, c: 203.0.113.3}"
    file.write_text(f"name: x\nwireguard: true\nhosts: {hosts}\nlayers: {{database: {{}}}}\n")
    found = network.list_required_paths(make_design(load(file)), "abc", "c")
    assert [(source, each.address, each.protocol) for source, each in found] == [
        ("a", "203.0.113.3", "udp"),
        ("b", "203.0.113.3", "udp"),
    ]


def reaches(broken: Echo | None = None, protocol: str = "", **route: Any) -> dict[str, Connectivity]:
    """Return what hosts find on a sound network, but for the ways to b."""

    def one(source: str) -> Connectivity:
        own = [target for each, target in network.list_required_paths(shop(), "abc", "abc") if each == source]
        hit = [each for each in own if each.host == "b" and protocol in ("", each.protocol)]
        echoes = [(each, broken if broken and each in hit else Echo(each.host, ADDRESSES[source])) for each in own]
        sound = (
            Route(host, 1500, 1500, 0.0003, 30, 0) for host in sorted({e.host for e, echo in echoes if echo.host})
        )
        return Connectivity(
            tuple(echoes), tuple(replace(e, **route) if "b" in (source, e.host) else e for e in sound)
        )

    return {source: one(source) for source in ADDRESSES}


def on_the_network(found: dict[str, Connectivity], spec: Spec | None = None) -> tuple[Finding, ...]:
    return merge_obstacles(judge_network(spec or shop().spec, {}, found, ()))


@pytest.mark.parametrize(
    ("found", "expected"),
    [
        ({}, set()),
        ({"lost": 1}, set()),
        ({"broken": Echo(error=NO_ANSWER), "protocol": "udp"}, {(Check.REACH, True)}),
        ({"broken": Echo(error=NO_ANSWER), "protocol": "vrrp"}, {(Check.VRRP, True)}),
        ({"broken": Echo(error=NO_ANSWER)}, {(Check.REACH, True)}),
        ({"broken": Echo("c", "10.77.0.11")}, {(Check.ADDRESS, True)}),
        ({"broken": Echo("b", "10.77.0.1")}, {(Check.ADDRESS, True)}),
        ({"max_packet_bytes": 1400}, {(Check.MTU, True)}),
        ({"max_packet_bytes": 1400, "lost": 3}, {(Check.MTU, False), (Check.LOSS, False)}),
        ({"round_trip_s": 5.0}, {(Check.DELAY, False)}),
    ],
)
def test_a_mistake_in_the_network(found: dict[str, Any], expected: set[tuple[str, bool]]) -> None:
    assert set(verdicts(on_the_network(reaches(**found)))) == expected


def test_hosts_that_fail_alike_are_named_together() -> None:
    (found,) = on_the_network(reaches(Echo(error=NO_ANSWER), "udp"))
    assert found.message.startswith("a, c cannot reach it at 10.77.0.12 on UDP ")


def test_a_network_that_drops_the_floating_address() -> None:
    assert verdicts(network.check_vip_filtering(VIP, reaches(), dict.fromkeys("abc", ()))) == [(Check.VIP, True)]
    assert verdicts(network.check_vip_filtering(VIP, reaches(), {"a": (), "b": (VIP,)})) == []
    assert verdicts(network.check_vip_filtering(VIP, reaches(), {})) == []


@pytest.mark.parametrize(
    ("address", "echo", "expected"),
    [
        ("203.0.113.2", Echo("b", "192.0.2.9"), []),
        ("203.0.113.2", Echo("a", "192.0.2.9"), [(Check.ADDRESS, True)]),
        ("203.0.113.2", Echo(error=NO_ANSWER), [(Check.ADDRESS, False)]),
        ("10.77.0.12", Echo(error=NO_ANSWER), [(Check.REACH, False)]),
    ],
)
def test_a_public_address_from_outside(address: str, echo: Echo, expected: list[tuple[str, bool]]) -> None:
    assert (
        verdicts(network.check_public_ports({"b": identity("b")}, [(Target("b", address, "tcp", 443), echo)]))
        == expected
    )


@pytest.mark.parametrize("protocol", ["tcp", "udp"])
def test_a_host_echoes_to_the_preflight_alone_until_it_is_told_to_stop(protocol: str) -> None:
    with socket.create_server(("127.0.0.1", 0)) as free:
        target = Target("a", "127.0.0.1", protocol, free.getsockname()[1])

    async def tried() -> tuple[Connectivity, Echo, Echo]:
        over, prober = asyncio.Event(), Prober(b"token", 20.0)

        async def talk() -> Any:
            await over.wait()
            yield b"\n"

        request = {"host": "a", "token": "token", "ports": [(protocol, target.port)], "hidden_ports": [target.port]}
        events = agent.events(LocalWire(), ECHO, request, talk())
        await anext(events)
        with pytest.raises(TimeoutError if protocol == "tcp" else ConnectionRefusedError):
            socket.create_connection((target.address, target.port), 0.2)
        found, (stranger, _) = await prober.test_paths([target]), await Prober(b"other", 0.2).exchange(target)
        over.set()
        assert [event["event"] async for event in events] == ["answer"]
        return found, stranger, await prober.exchange_with_retries(target)

    found, stranger, afterwards = asyncio.run(tried())
    assert found.echoes == ((target, Echo("a", "127.0.0.1")),)
    assert [(each.max_packet_bytes == each.mtu, each.lost) for each in found.routes] == [(True, 0)]
    assert (stranger.error, afterwards.error) == (NO_ANSWER, "connection refused")


def test_what_apt_says_is_read_without_passwords() -> None:
    stderr = (
        "W: Target Packages is configured multiple times\n"
        "W: Failed to fetch http://me:secret@mirror.example.org/InRelease  Could not resolve\n"
        "W: Some index files failed to download.\n"
    )
    assert sources.parse_source_errors(stderr) == (
        "Failed to fetch http://mirror.example.org/InRelease  Could not resolve",
    )
    assert sources.parse_debian_codenames(
        ["Origin: Debian\nCodename: trixie\n", "Origin: Other\nCodename: noble\n"]
    ) == ("trixie",)


def test_only_tables_that_drop_are_filters() -> None:
    chain = {"family": "inet", "name": "input", "hook": "input"}
    entries = [{"chain": chain | {"table": name, "policy": name}} for name in ("accept", "drop")]
    assert gathering.find_filtering_tables(json.dumps({"nftables": [{"metainfo": {}}, *entries]})) == ("inet drop",)
    assert gathering.find_filtering_tables("") == ()
