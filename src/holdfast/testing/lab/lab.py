"""Manage a whole lab: up, down, status, and the power of each machine."""

import json
import os
import shutil
import time
from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext

from holdfast.host import files
from holdfast.host.waiting import polls
from holdfast.testing.lab import (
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
from holdfast.testing.lab.computer import (
    IMAGES,
    LABS,
    LOCKS,
    STATE,
    Say,
    confined_engines,
    lab_obstacle,
    locked,
    require_firewall_features,
    require_lab,
)
from holdfast.testing.lab.plan import (
    LabError,
    LabPlan,
    MachinePlan,
    MachineState,
    check_plan,
    find_machine,
    layout,
    refuse_change,
)
from holdfast.testing.lab.processes import find_running_machines, machine_directory

__all__ = ["Lab", "LabError", "LabPlan", "MachinePlan", "MachineState", "lab_obstacle", "remove_images"]

BOOT_TIMEOUT_S = 60.0
POLL_S = 0.1
NAMESPACE_OPTIONS = ("--mount", "--uts", "--ipc", "--net", "--pid")
MACHINE_ENVIRONMENT = (
    "HOME=/root",
    "LANG=C.UTF-8",
    "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
)


class Lab:
    """One lab on this computer. On failure, every method raises LabError with the cause and a remedy."""

    def __init__(self, plan: LabPlan, say: Say) -> None:
        check_plan(plan)
        self.plan = plan
        self._say = say
        self._directory = LABS / plan.name

    def up(self, disk_gb: int = disk.DEFAULT_SIZE_GB) -> None:
        """Create and start any missing machines, and wait until every machine answers SSH.

        ``disk_gb``: the disk size of new machines, in GiB. Existing machines keep their size.
        """
        started_s = time.monotonic()
        if self.plan.simulates_provider:
            topology.check_topology(self.plan)
        with self._locked():
            require_firewall_features()
            network.refuse_overlap(topology.plan_uplink(self.plan) if self.plan.simulates_provider else self.plan)
            self._save_layout()
            self._heal()
            self._ensure_network()
            self._warn_of_limitations()
            self._create_missing(disk_gb)
            self._ensure_running(self.plan.machines)
        machine_count, took_s = len(self.plan.machines), time.monotonic() - started_s
        self._say(f"lab {self.plan.name} is up: {machine_count} machines answer SSH ({took_s:.1f} s)")

    def down(self) -> None:
        """Stop and remove the whole lab. Its image is kept for the next lab."""
        name = self.plan.name
        if namespaces.is_current(namespaces.outside_namespace(name)):
            raise LabError(
                "cannot remove the lab from its outside network: leave the `holdfast lab outside` shell first"
            )
        with self._locked():
            self._heal()
            power.cut_power(name, machine.machine_names(name))
            disk.wait_released(name)
            machine.remove_cgroups(name)
            provider.remove(name)
            network.remove(name, self._say)
            if self._directory.exists():
                shutil.rmtree(self._directory)
                self._say(f"lab {name} is gone; its image is kept for the next one")
        image.clean_up_drafts(self._say)

    def heal(self) -> None:
        """Undo all network, memory and disk faults, and thaw frozen machines. A machine that is off stays off."""
        with self._locked():
            self._heal()

    def status(self) -> tuple[MachineState, ...]:
        """Return the current state of each machine in the plan."""
        require_lab()
        created_names, running_machines = machine.machine_names(self.plan.name), find_running_machines(self.plan.name)

        def state_of(name: str, address: str) -> MachineState:
            if name not in created_names:
                return MachineState(name, address, power="absent", pid=None)
            if name not in running_machines:
                return MachineState(name, address, power="off", pid=None)
            return MachineState(name, address, power="on", pid=running_machines[name].init)

        return tuple(state_of(machine_plan.name, machine_plan.address) for machine_plan in self.plan.machines)

    def power_off(self, *names: str) -> None:
        """Cut the power of machines simultaneously. Data not yet written to their disks is lost."""
        require_lab()
        power.cut_power(self.plan.name, [self._find_existing(name).name for name in names])

    def power_on(self, *names: str) -> None:
        """Start machines from their existing disks, and wait until they answer SSH."""
        machines = [self._find_existing(name) for name in names]
        with self._locked():
            self._ensure_network()
            self._ensure_running(machines)

    def snapshot(self, name: str) -> None:
        """Cut a machine's power, and save its disk. The machine stays off."""
        self.power_off(name)
        disk.snapshot(machine_directory(self.plan.name, name))

    def revert(self, name: str) -> None:
        """Cut a machine's power, and reset its disk to the last snapshot. The machine stays off."""
        self.power_off(name)
        disk.revert(machine_directory(self.plan.name, name))

    def shell_argv(self, name: str, command: Sequence[str] = ()) -> list[str]:
        """Return the command that enters a running machine as root, without SSH."""
        processes = find_running_machines(self.plan.name).get(self._find_existing(name).name)
        if processes is None or processes.init is None:
            raise LabError(f"machine {name} is off: run `holdfast lab power on {name}`")
        nsenter = ["nsenter", f"--target={processes.init}", *NAMESPACE_OPTIONS, "--root", "--wd"]
        clean_env = ["env", "-i", *MACHINE_ENVIRONMENT, f"TERM={os.environ.get('TERM', 'dumb')}"]
        return [*nsenter, "--", *clean_env, *(command or ("bash", "--login"))]

    def outside_argv(self, command: Sequence[str]) -> list[str]:
        """Wrap a command to run in the *outside network*, from which the operator and customers reach the machines.

        Only a lab that simulates a provider has such a network. For any other lab, the command is returned unchanged.
        """
        require_lab()
        if not machine.machine_names(self.plan.name):
            raise LabError("there is no lab yet: run `holdfast lab up`")
        if not self.plan.simulates_provider:
            return list(command)
        return [*namespaces.network_prefix(namespaces.outside_namespace(self.plan.name)), *command]

    def outside(self) -> AbstractContextManager[None]:
        """Return a context manager that moves this thread into the outside network; see `outside_argv`."""
        if not self.plan.simulates_provider:
            return nullcontext()
        return namespaces.enter_namespace(namespaces.outside_namespace(self.plan.name))

    def _ensure_network(self) -> None:
        if self.plan.simulates_provider:
            provider.ensure(self.plan, self._say)
        else:
            network.ensure(self.plan, self._say)

    def _heal(self) -> None:
        name, hosts = self.plan.name, machine.machine_names(self.plan.name)
        undone_faults = [
            *slow_link.stop_all_delays(name, hosts),
            *freezer.thaw_all(name, hosts),
            *memory.lift_all_limits(name, hosts),
            *slow_disk.unthrottle_all(name, hosts),
            *partitions.remove_all(name),
        ]
        if undone_faults:
            self._say(f"undid faults that were still active: {', '.join(undone_faults)}")

    @contextmanager
    def _locked(self) -> Iterator[None]:
        """Hold the lab's lock, and convert an OSError, such as a full disk, to a LabError."""
        require_lab()
        try:
            with locked(f"lab {self.plan.name}", self._say):
                yield
        except OSError as error:
            raise LabError(f"lab {self.plan.name}: {error}") from error

    def _save_layout(self) -> None:
        """Write the lab's networks and addresses (see `layout`) to its state file, before anything is created.

        Raises LabError if they conflict with those of the existing lab.
        """
        state_file = self._directory / "lab.json"
        previous_layout: dict[str, str] = {}
        if state_file.exists() and (created_names := machine.machine_names(self.plan.name)):
            # With a simulated provider, a machine's address is fixed as soon as the machine is created. Otherwise, a
            # machine that is off may get a new address.
            fixed_machines = created_names if self.plan.simulates_provider else find_running_machines(self.plan.name)
            changeable_keys = {f"machine {name}" for name in created_names if name not in fixed_machines}
            previous_layout = {
                key: value for key, value in json.loads(state_file.read_text()).items() if key not in changeable_keys
            }
            refuse_change(self.plan.name, previous_layout, layout(self.plan))
        state = previous_layout | layout(self.plan) | {owner.FOLDER_KEY: self.plan.folder}
        files.replace(state_file.resolve(), json.dumps(state, indent=2) + "\n")

    def _warn_of_limitations(self) -> None:
        if "nameserver" not in network.resolv_conf():
            self._say("this computer's name server listens only on loopback: machines cannot look up names")
        if reason := disk.unsupported_reason():
            self._say(f"power cuts in this lab keep unflushed data, unlike real ones: {reason}")
        for engine in confined_engines():
            self._say(
                f"this computer's AppArmor profile for {engine} also confines the machines: "
                f"if {engine} fails there, run `aa-complain {engine}` here"
            )

    def _create_missing(self, disk_gb: int) -> None:
        created_names = machine.machine_names(self.plan.name)
        missing_machines = [planned for planned in self.plan.machines if planned.name not in created_names]
        if missing_machines:
            image_name = image.ensure_image(self.plan, self._say)
            if not self.plan.authorized_key:
                raise LabError("new machines need an authorized SSH key")
            for machine_plan in missing_machines:
                machine.create(self.plan, machine_plan, image_name, disk_gb)

    def _ensure_running(self, machines: Sequence[MachinePlan]) -> None:
        """Start the machines that are off, then wait until all ``machines`` answer SSH."""
        running_machines = find_running_machines(self.plan.name)
        for machine_plan in dict.fromkeys(machines):
            if machine_plan.name not in running_machines:
                self._say(f"starting {machine_plan.name} ({machine_plan.external_address})")
                machine.start(self.plan, machine_plan)
        with self.outside():
            for machine_plan in machines:
                self._wait_for_ssh(machine_plan)

    def _wait_for_ssh(self, machine_plan: MachinePlan) -> None:
        name, address = machine_plan.name, machine_plan.external_address
        reason = f"does not answer SSH at {address} after {BOOT_TIMEOUT_S:.0f} s"
        for _ in polls(BOOT_TIMEOUT_S, POLL_S):
            if machine.answers_ssh(address):
                return
            if name not in find_running_machines(self.plan.name):
                reason = "died while starting"
                break
        tail = machine.console_tail(self.plan.name, name)
        raise LabError(f"machine {name} {reason}; the last lines of its console output:\n{tail}")

    def _find_existing(self, name: str) -> MachinePlan:
        machine_plan = find_machine(self.plan, name)
        if name not in machine.machine_names(self.plan.name):
            raise LabError(f"machine {name} does not exist yet: run `holdfast lab up`")
        return machine_plan


def remove_images() -> None:
    """Remove every image that no lab uses, and the state directory when nothing else is in it."""
    require_lab()
    with locked("image", lambda _: None):
        image_names = {path.read_text() for path in LABS.glob("*/machines/*/image")}
        used_images = {layer.parent.name for name in image_names for layer in image.layers(name)}
        for path in IMAGES.glob("*"):
            if path.name not in used_images:
                shutil.rmtree(path)
    for path in (IMAGES, LABS, LOCKS, STATE):
        if path.is_dir() and not any(path.iterdir()):
            path.rmdir()
