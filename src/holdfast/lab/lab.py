"""A whole lab: up, down, status, and the power switch of each machine."""

import json
import os
import shutil
import time
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext
from pathlib import Path

from holdfast.lab import (
    disk,
    freezer,
    image,
    machine,
    memory,
    namespaces,
    network,
    owner,
    partitions,
    power,
    provider,
    slow_disk,
    slow_link,
    topology,
)
from holdfast.lab.computer import IMAGES, LABS, LOCKS, STATE, Say, lab_obstacle, locked, require_lab
from holdfast.lab.plan import LabError, LabPlan, MachinePlan, MachineState, check, layout, refuse_change
from holdfast.lab.processes import Processes, directory, running

__all__ = ["Lab", "LabError", "LabPlan", "MachinePlan", "MachineState", "lab_obstacle", "remove_images"]

READY_WITHIN_S = 60.0
POLL_S = 0.1
NAMESPACES = ("--mount", "--uts", "--ipc", "--net", "--pid")
MACHINE_ENVIRONMENT = (
    "HOME=/root",
    "LANG=C.UTF-8",
    "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
)


class Lab:
    """One lab on this computer. Every method raises LabError with what failed, why, and what to try."""

    def __init__(self, plan: LabPlan, say: Say) -> None:
        check(plan)
        self.plan = plan
        self._say = say

    def up(self, disk_gb: int = disk.DEFAULT_SIZE_GB) -> None:
        """Make and start what is missing, and wait until every machine answers SSH.

        ``disk_gb``: the disk size of new machines, in GiB. Existing machines keep theirs.
        """
        started = time.monotonic()
        if self.plan.plays_provider:
            topology.check(self.plan)
        with self._locked():
            network.refuse_overlap(topology.uplink(self.plan) if self.plan.plays_provider else self.plan)
            self._record()
            self._heal()
            self._ensure_network()
            self._warn()
            self._create_missing(disk_gb)
            self._start_missing(self.plan.machines)
        machines, took_s = len(self.plan.machines), time.monotonic() - started
        self._say(f"lab {self.plan.name} is up: {machines} machines answer SSH ({took_s:.1f} s)")

    def down(self) -> None:
        """Stop and remove everything of this lab; the image stays for the next one."""
        name = self.plan.name
        if namespaces.is_current(namespaces.outside(name)):
            raise LabError("this is the lab's outside, which cannot remove itself: leave its shell first")
        with self._locked():
            self._heal()
            power.cut(name, machine.names(name))
            disk.wait_released(name)
            machine.remove_cgroups(name)
            provider.remove(name)
            network.remove(name, self._say)
            if self._place().exists():
                shutil.rmtree(self._place())
                self._say(f"lab {name} is gone; its image is kept for the next one")
        image.sweep(self._say)

    def heal(self) -> None:
        """Undo every fault that was left in force under the machines; a machine that is off stays off."""
        with self._locked():
            self._heal()

    def status(self) -> tuple[MachineState, ...]:
        """How each machine of the plan is now."""
        require_lab()
        made, on = machine.names(self.plan.name), running(self.plan.name)
        return tuple(self._state(one, made, on) for one in self.plan.machines)

    def power_off(self, *names: str) -> None:
        """Cut the power of machines at the same moment: their disks keep only what was written to them."""
        require_lab()
        power.cut(self.plan.name, [self._existing(name).name for name in names])

    def power_on(self, *names: str) -> None:
        """Start machines on the disks they had, and wait until they answer SSH."""
        machines = [self._existing(name) for name in names]
        with self._locked():
            self._ensure_network()
            self._start_missing(machines)

    def snapshot(self, name: str) -> None:
        """Cut a machine's power, and save its disk. The machine stays off."""
        self.power_off(name)
        disk.snapshot(directory(self.plan.name, name))

    def revert(self, name: str) -> None:
        """Cut a machine's power, and reset its disk to the last snapshot. The machine stays off."""
        self.power_off(name)
        disk.revert(directory(self.plan.name, name))

    def shell_argv(self, name: str, command: Sequence[str] = ()) -> list[str]:
        """The command that enters a running machine as root, without SSH."""
        found = running(self.plan.name).get(self._existing(name).name)
        if found is None or found.init is None:
            raise LabError(f"machine {name} is off: holdfast lab power on {name}")
        enter = ["nsenter", f"--target={found.init}", *NAMESPACES, "--root", "--wd"]
        clean = ["env", "-i", *MACHINE_ENVIRONMENT, f"TERM={os.environ.get('TERM', 'dumb')}"]
        return [*enter, "--", *clean, *(command or ("bash", "--login"))]

    def outside_argv(self, command: Sequence[str]) -> list[str]:
        """The command that runs another one where the operator and the customers are; in a plain lab, that one."""
        require_lab()
        if not machine.names(self.plan.name):
            raise LabError("there is no lab yet: holdfast lab up")
        there = namespaces.on_network(namespaces.outside(self.plan.name)) if self.plan.plays_provider else ()
        return [*there, *command]

    def outside(self) -> AbstractContextManager[None]:
        """Put this thread where the operator and the customers are, see `namespaces.entered`."""
        return namespaces.entered(namespaces.outside(self.plan.name)) if self.plan.plays_provider else nullcontext()

    def _ensure_network(self) -> None:
        (provider if self.plan.plays_provider else network).ensure(self.plan, self._say)

    def _heal(self) -> None:
        name, hosts = self.plan.name, machine.names(self.plan.name)
        stopped = [*slow_link.stop_all(name, hosts), *freezer.thaw_all(name, hosts), *memory.free_all(name, hosts)]
        undone = [*stopped, *slow_disk.free_all(name, hosts), *partitions.remove_all(name)]
        if undone:
            self._say(f"undid faults that were still active: {', '.join(undone)}")

    def _place(self) -> Path:
        return LABS / self.plan.name

    @contextmanager
    def _locked(self) -> Iterator[None]:
        """Keep two commands apart, and tell what this computer refused (a full disk, …) as a LabError."""
        require_lab()
        try:
            with locked(f"lab {self.plan.name}", self._say):
                yield
        except OSError as error:
            raise LabError(f"lab {self.plan.name}: {error}") from error

    def _record(self) -> None:
        """Leave a note of what is about to be made before anything is; refuse to change what is there."""
        note = self._place() / "lab.json"
        before: dict[str, str] = {}
        if note.exists() and (made := machine.names(self.plan.name)):
            # A machine gets its address when it starts; at a provider, when it is made.
            on = made if self.plan.plays_provider else running(self.plan.name)
            off = {f"machine {name}" for name in made if name not in on}
            before = {what: text for what, text in json.loads(note.read_text()).items() if what not in off}
            refuse_change(self.plan.name, before, layout(self.plan))
        self._place().mkdir(parents=True, exist_ok=True)
        draft = note.with_suffix(".tmp")
        draft.write_text(json.dumps(before | layout(self.plan) | {owner.FOLDER: self.plan.folder}, indent=2) + "\n")
        draft.rename(note)

    def _warn(self) -> None:
        if "nameserver" not in network.resolv_conf():
            self._say("this computer's name server is for itself only: machines cannot look up names")
        if why := disk.obstacle():
            self._say(f"power cuts in this lab keep what was not flushed, unlike real ones: {why}")

    def _create_missing(self, disk_gb: int) -> None:
        missing = [one for one in self.plan.machines if one.name not in machine.names(self.plan.name)]
        if missing:
            name = image.ensure(self.plan, self._say)
            if not self.plan.authorized_key:
                raise LabError("new machines need an SSH key that opens them")
            for one in missing:
                machine.create(self.plan, one, name, disk_gb)

    def _start_missing(self, machines: Sequence[MachinePlan]) -> None:
        """Start those that are off, then wait until all of them answer SSH."""
        on = running(self.plan.name)
        for one in dict.fromkeys(machines):
            if one.name not in on:
                self._say(f"starting {one.name} ({one.external_address})")
                machine.start(self.plan, one)
        with self.outside():
            self._wait_ready(machines)

    def _wait_ready(self, machines: Sequence[MachinePlan]) -> None:
        started = time.monotonic()
        waiting = list(machines)
        while waiting := [one for one in waiting if not machine.answers_ssh(one.external_address)]:
            self._check_alive(waiting, time.monotonic() - started)
            time.sleep(POLL_S)

    def _check_alive(self, waiting: Sequence[MachinePlan], waited_s: float) -> None:
        on = running(self.plan.name)
        dead = [one for one in waiting if one.name not in on]
        for one in dead or (waiting if waited_s > READY_WITHIN_S else []):
            address = one.external_address
            why = "died while starting" if dead else f"does not answer SSH at {address} after {waited_s:.0f} s"
            tail = machine.console_tail(self.plan.name, one.name)
            raise LabError(f"machine {one.name} {why}; the end of its console:\n{tail}")

    def _state(self, one: MachinePlan, made: Collection[str], on: Mapping[str, Processes]) -> MachineState:
        if one.name not in made:
            return MachineState(one.name, one.address, "absent", None)
        found = on.get(one.name)
        return MachineState(one.name, one.address, "on" if found else "off", found.init if found else None)

    def _existing(self, name: str) -> MachinePlan:
        planned = {one.name: one for one in self.plan.machines}
        if name not in planned:
            raise LabError(f"no machine {name} in this cluster; there are: {', '.join(planned)}")
        if name not in machine.names(self.plan.name):
            raise LabError(f"machine {name} is not made yet: holdfast lab up")
        return planned[name]


def remove_images() -> None:
    """Remove every image that no lab uses, and the state directory when nothing else is in it."""
    require_lab()
    with locked("image", lambda _: None):
        names = {path.read_text() for path in LABS.glob("*/machines/*/image")}
        used = {layer.parent.name for name in names for layer in image.layers(name)}
        for place in IMAGES.glob("*"):
            if place.name not in used:
                shutil.rmtree(place)
    for place in (IMAGES, LABS, LOCKS, STATE):
        if place.is_dir() and not any(place.iterdir()):
            place.rmdir()
