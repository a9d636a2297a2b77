"""Faults under and on real machines: they work in the right direction, they are undone, and nothing stays behind."""

import asyncio
import contextlib
import dataclasses
import json
import math
import os
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Coroutine, Iterator
from typing import TypeVar

import asyncssh
import pytest

from holdfast.core.contract.hooks.faults import HYPERVISOR
from holdfast.ssh.connection import WireError
from holdfast.testing.drills.faults.injector import Injector
from holdfast.testing.drills.service.fault import FAULTS_DIR
from holdfast.testing.drills.service.switch import FIRED_FILE
from holdfast.testing.lab import slow_disk, slow_link
from holdfast.testing.lab.computer import CGROUPS
from holdfast.testing.lab.lab import Lab
from holdfast.testing.lab.plan import link_name
from tests.support.lab.bare_machines import (
    FLOATING,
    NETWORK,
    WITHIN_S,
    Site,
    address,
    arrives,
    eventually,
    hung,
    on,
    plan_of_two,
    prepare,
    prepared,
    visit,
)
from tests.support.lab.measurements import Measured
from tests.support.lab.traces import traces
from tests.support.project import ROOT

pytestmark = [pytest.mark.lab, pytest.mark.long]

T = TypeVar("T")

# Injects three faults, prints their evidence, and dies by SIGKILL.
KILLED_INJECTOR = """
import asyncio, os, signal, sys
from tests.support.lab.bare_machines import Site
async def story():
    site = Site.restored(*sys.argv[1:])
    async with site.injector() as injector:
        for name, injection in site.three_injections().items():
            await injector.inject(injection, name, undo_after_s=8.0)
        for injection in site.three_injections().values():
            print(await injector.evidence(injection), flush=True)
        os.kill(os.getpid(), signal.SIGKILL)
asyncio.run(story())
"""


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    key = asyncssh.generate_private_key("ssh-ed25519")
    path = tmp_path_factory.mktemp("key") / "id"
    path.touch(mode=0o600)
    path.write_bytes(key.export_private_key("openssh"))
    plan = plan_of_two("faults-test", NETWORK, key.export_public_key().decode().strip())
    made = Site(Lab(plan, print), path)
    made.lab.down()
    made.lab.up()
    asyncio.run(prepared(made))
    yield made
    made.lab.down()
    assert traces(made.lab) == []


def with_injector(site: Site, story: Callable[[Injector], Coroutine[None, None, T]]) -> T:
    async def told() -> T:
        async with site.injector() as injector:
            return await story(injector)

    return asyncio.run(told())


def test_a_cut_has_one_direction(site: Site) -> None:
    injection = site.hypervisor.cut((("a", "b"),))

    async def story(injector: Injector) -> None:
        assert await arrives(injector, "a", "b")
        await injector.inject(injection, "test-oneway", 60)
        assert await injector.evidence(injection) == ()
        assert not await arrives(injector, "a", "b")
        assert await arrives(injector, "b", "a")
        assert await arrives(injector, HYPERVISOR, "b")
        (sentence,) = await injector.evidence(injection)
        assert int(sentence.split()[0]) >= 12
        assert not await injector.heal(injection, "test-oneway")
        assert await arrives(injector, "a", "b")
        assert await injector.evidence(injection) == ()

    with_injector(site, story)


def test_a_machine_cut_off_from_all_loses_its_clients_but_not_ssh(site: Site) -> None:
    injection = site.hypervisor.cut((("a", ""), ("", "a")))

    async def story(injector: Injector) -> None:
        await on(injector, "a", "ip", "address", "add", f"{FLOATING}/32", "dev", "host0")
        assert (await visit(injector, HYPERVISOR, FLOATING))[1] == 3_000_000
        await injector.inject(injection, "test-island", 60)
        assert (await visit(injector, HYPERVISOR, FLOATING))[1] == 0
        assert (await visit(injector, HYPERVISOR, address("a")))[1] == 0
        assert (await visit(injector, "b", FLOATING))[1] == 0
        assert not await arrives(injector, "b", "a")
        # A new connection, after everybody had time to forget where the machine is.
        subprocess.run(["ip", "neigh", "flush", "to", address("a")], check=True)
        fresh = await site.connect("a")
        assert (await fresh.run(("hostname",))).stdout.strip() == "a"
        await fresh.close()
        assert await injector.evidence(injection)
        await injector.heal(injection, "test-island")
        assert (await visit(injector, "b", FLOATING))[1] == 3_000_000
        await on(injector, "a", "ip", "address", "del", f"{FLOATING}/32", "dev", "host0")

    with_injector(site, story)


def test_loss_is_a_share(site: Site) -> None:
    injection = site.hypervisor.drop_frames(("a", "b"), 50)

    async def story(injector: Injector) -> None:
        before = int((await on(injector, "b", "sh", "-c", "wc -l </run/heard")).stdout)
        await injector.inject(injection, "test-loss", 60)
        for _ in range(5):
            await arrives(injector, "a", "b")
        assert await injector.evidence(injection)
        await injector.heal(injection, "test-loss")
        heard = int((await on(injector, "b", "sh", "-c", "wc -l </run/heard")).stdout) - before
        # Of 60 datagrams; outside of these bounds once in a million runs.
        assert 10 < heard < 50

    with_injector(site, story)


def test_a_frozen_machine_is_silent_and_goes_on_where_it_was(site: Site, measured: Measured) -> None:
    injection = site.hypervisor.freeze("b")

    async def story(injector: Injector) -> None:
        process = (await on(injector, "b", "systemctl", "show", "-P", "MainPID", "listener")).stdout
        took_s = await injector.inject(injection, "test-freeze", 60)
        with measured.in_time():
            assert took_s < WITHIN_S
        assert await injector.evidence(injection) == ("all processes of b are frozen",)
        assert (await visit(injector, "a", address("b")))[1] == 0
        await injector.heal(injection, "test-freeze")
        assert (await visit(injector, "a", address("b")))[1] == 3_000_000
        assert (await on(injector, "b", "systemctl", "show", "-P", "MainPID", "listener")).stdout == process

    with_injector(site, story)


def test_delayed_frames_are_whole_and_late(site: Site, measured: Measured) -> None:
    injection = site.hypervisor.delay("b", 60, 5)

    async def story(injector: Injector) -> None:
        with measured.in_time():
            assert min([(await visit(injector, "a", address("b")))[0] for _ in range(3)]) < 0.11
        await injector.inject(injection, "test-delay", 60)
        took_s, size = await visit(injector, "a", address("b"))
        assert took_s >= 0.11
        assert size == 3_000_000
        (sentence,) = await injector.evidence(injection)
        assert sentence.endswith("frames delayed")
        await injector.heal(injection, "test-delay")
        with measured.in_time():
            assert min([(await visit(injector, "a", address("b")))[0] for _ in range(3)]) < 0.11

    with_injector(site, story)


def test_a_slow_cable_whose_process_is_killed_is_taken_out(site: Site) -> None:
    injection, name = site.hypervisor.delay("b", 60, 0), site.lab.plan.name

    async def story(injector: Injector) -> None:
        for which in (min, max):
            await injector.inject(injection, "test-slow_link", 60)
            found = slow_link.relay_pids(name, "b")
            assert len(found) == 2
            os.kill(which(found), signal.SIGKILL)
            assert await eventually(lambda: gone(name))
            assert slow_link.read_bridge_of(link_name(name, "b"))
            assert await arrives(injector, "a", "b")
            await injector.heal(injection, "test-slow_link")

    with_injector(site, story)


async def gone(name: str) -> bool:
    return not slow_link.relay_pids(name, "b")


def test_power_is_cut_and_given_back(site: Site) -> None:
    injection = site.hypervisor.power_off("b")

    async def story(injector: Injector) -> None:
        await injector.open(["b"])
        await injector.inject(injection, "test-power", 60)
        assert await injector.evidence(injection) == ("b has no process and no network link",)
        await injector.heal(injection, "test-power")
        with contextlib.suppress(WireError):
            # The connection of before has not been told that its machine is gone.
            await on(injector, "b", "true")
        assert (await on(injector, "b", "hostname")).stdout.strip() == "b"
        await prepare(site, "b")

    with_injector(site, story)


def test_a_full_disk_is_the_machines_own(site: Site) -> None:
    assert site.hypervisor.unavailable_reason("full_disk") == ""
    free_bytes = shutil.disk_usage("/var/lib/holdfast").free

    async def story(injector: Injector) -> None:
        blocks = (await on(injector, "b", "stat", "--file-system", "--format=%a %S", "/")).stdout
        room = math.prod(map(int, blocks.split()))
        assert (await on(injector, "b", "fallocate", "--length", str(room - 4_000_000), "/ballast")).exit_code == 0
        full = await on(injector, "b", "dd", "if=/dev/zero", "of=/more", "bs=1M", "count=16")
        assert "No space left on device" in full.stderr
        assert free_bytes - shutil.disk_usage("/var/lib/holdfast").free < room / 2
        assert (await on(injector, "b", "rm", "/ballast", "/more")).exit_code == 0
        assert (await on(injector, "b", "dd", "if=/dev/zero", "of=/more", "bs=1M", "count=16")).exit_code == 0

    with_injector(site, story)


def test_a_slow_disk_is_slow_for_one_machine_and_until_it_is_healed(site: Site) -> None:
    injection, name = site.hypervisor.slow_disk("b", 100), site.lab.plan.name
    if why := site.hypervisor.unavailable_reason("slow_disk"):
        pytest.skip(why)
    before = limits()

    async def story(injector: Injector) -> None:
        await injector.inject(injection, "test-slow", 60)
        (sentence,) = await injector.evidence(injection)
        assert sentence.startswith("100 writes per second reach the disk of b")
        begun_s = time.monotonic()
        await on(injector, "b", "dd", "if=/dev/zero", "of=/synced", "bs=4096", "count=100", "oflag=dsync")
        assert time.monotonic() - begun_s > 0.8
        assert slow_disk.measure_disk(name, "a").split()[0] == "0"
        site.lab.power_off("b")
        site.lab.power_on("b")
        await injector.heal(injection, "test-slow")
        assert [slow_disk.measure_disk(name, host).split()[0] for host in "ab"] == ["0", "0"]
        assert limits() == before
        await prepare(site, "b")

    with_injector(site, story)


def limits() -> str:
    """Return this computer's cgroup v1 limits on writes. Those of cgroup v2 end with the machine."""
    limits_file = CGROUPS / "blkio/blkio.throttle.write_iops_device"
    return limits_file.read_text() if limits_file.exists() else ""


def test_faults_of_a_killed_drill_are_undone_by_their_switches(site: Site) -> None:
    plan = json.dumps(dataclasses.asdict(site.lab.plan))
    argv = [sys.executable, "-c", KILLED_INJECTOR, plan, str(site.key)]
    environment = {**os.environ, "PYTHONPATH": str(ROOT)}
    done = subprocess.run(argv, capture_output=True, text=True, check=False, timeout=60, env=environment)
    assert done.returncode == -9, done.stderr
    shown = done.stdout.splitlines()
    assert "all processes of b are frozen" in shown[1]
    assert "the process is stopped" in shown[2]

    async def story(injector: Injector) -> None:
        injections = site.three_injections()
        assert await eventually(lambda: all_fired(injector))
        assert [await injector.evidence(injection) for injection in injections.values()] == [(), (), ()]
        assert await arrives(injector, "a", "b")
        assert (await visit(injector, "b", address("a")))[1] == 3_000_000
        for name, injection in injections.items():
            assert await injector.heal(injection, name)
        assert not any([await has_fired(injector, place, name) for place in (HYPERVISOR, "a") for name in injections])

    with_injector(site, story)


async def all_fired(injector: Injector) -> bool:
    below = [await has_fired(injector, HYPERVISOR, name) for name in ("test-cut", "test-ice")]
    return all(below) and await has_fired(injector, "a", "test-hang")


async def has_fired(injector: Injector, place: str, name: str) -> bool:
    """Return whether the dead man's switch of a fault has undone it."""
    return not (await on(injector, place, "test", "-e", f"{FAULTS_DIR / name / FIRED_FILE}")).exit_code


def test_the_switch_on_a_machine_is_a_unit_of_its_own(site: Site) -> None:
    async def story(injector: Injector) -> None:
        await injector.inject(hung("a"), "test-unit", 60)
        assert await injector.evidence(hung("a")) == ("the process is stopped",)
        unit = await on(injector, "a", "systemctl", "is-active", "holdfast-undo-test-unit")
        assert unit.stdout.strip() == "active"
        await injector.heal(hung("a"), "test-unit")
        assert (await on(injector, "a", "systemctl", "is-active", "holdfast-undo-test-unit")).exit_code

    with_injector(site, story)


def test_heal_removes_what_nobody_else_will(site: Site) -> None:
    hypervisor, name = site.hypervisor, site.lab.plan.name
    for injection in (
        hypervisor.cut((("a", "b"),)),
        hypervisor.drop_frames(("a",), 30),
        hypervisor.freeze("a"),
        hypervisor.delay("b", 60, 0),
    ):
        for argv in injection.inject:
            subprocess.run(argv, check=True, timeout=30)
    carriers = slow_link.relay_pids(name, "b")
    # Stopped first: the one that is left would plug the machine in again.
    for number in (signal.SIGSTOP, signal.SIGKILL):
        for pid in carriers:
            os.kill(pid, number)
    said: list[str] = []
    Lab(site.lab.plan, said.append).heal()
    assert [word in said[0] for word in ("slow link of b", "frozen a", "dropped frames")] == [True] * 3
    Lab(site.lab.plan, said.append).heal()
    assert len(said) == 1
    listing = subprocess.run(["nft", "list", "tables", "bridge"], capture_output=True, text=True, check=True).stdout
    assert "holdfast" not in listing
    assert with_injector(site, lambda injector: arrives(injector, "a", "b"))


def test_down_takes_faults_in_force_with_it(site: Site) -> None:
    hypervisor = site.hypervisor
    for injection in (hypervisor.cut((("a", "b"),)), hypervisor.freeze("a"), hypervisor.delay("b", 60, 0)):
        for argv in injection.inject:
            subprocess.run(argv, check=True, timeout=30)
    site.lab.down()
    assert traces(site.lab) == []
