"""The ``lab`` commands: run a cluster on test machines on this computer."""

import os
from ipaddress import IPv4Address, IPv4Network
from pathlib import Path
from typing import Annotated

import typer

from holdfast.cli.common import CLUSTER_FILE, FileOption, is_lab, is_lab_copy, open_design, refuse_exits, state_folder
from holdfast.cli.terminal import Format, OutputOption, emit, on_interrupt, say
from holdfast.design.design import Design, plain
from holdfast.design.lab_copy import rewrite_for_lab
from holdfast.design.load import cluster_text
from holdfast.host import files
from holdfast.lab import guest
from holdfast.lab.disk import DEFAULT_SIZE_GB
from holdfast.lab.lab import Lab, LabPlan, MachinePlan, lab_obstacle
from holdfast.lab.owner import lab_name, read_topology
from holdfast.lab.plan import Topology
from holdfast.lab.topology import ENDPOINT
from holdfast.model.errors import UsageError
from holdfast.model.spec import Spec
from holdfast.runner import lab_state
from holdfast.runner.vault import FOLDER, LAB_KEY_FILE, Vault, make_private_folder
from holdfast.wire.client import asyncssh

NameArgument = Annotated[str, typer.Argument(help="The host's name in the cluster file.")]
NamesArgument = Annotated[list[str], typer.Argument(help="The names of hosts in the cluster file.")]


def lab_up(
    file: FileOption = CLUSTER_FILE,
    bare: Annotated[bool, typer.Option("--bare", help="Base packages only: apply installs everything.")] = False,
    network: Annotated[
        Topology | None, typer.Option("--network", help="Play the network of this kind of provider.")
    ] = None,
    disk_gb: Annotated[
        int, typer.Option("--disk-gb", min=2, max=16000, help="The disk size of new machines; others keep theirs.")
    ] = DEFAULT_SIZE_GB,
) -> None:
    """Make and start one Debian 13 machine for each host; what is there already stays."""
    with on_interrupt("run holdfast lab up again to continue, or holdfast lab down to remove the machines"):
        design = open_design(file)
        topology = network or (Topology.PUBLIC if design.spec.wireguard else lab_of(file, design).plan.topology)
        # Check before the lab's key is created: afterwards the folder cannot reach real servers.
        _check_topology(file, design.spec, topology)
        lab = new_lab(file, design, bare, topology)
        lab.up(disk_gb)
    say(f"Next: {'holdfast lab outside, and there ' if lab.plan.plays_provider else ''}holdfast apply")


def _check_topology(file: Path, spec: Spec, topology: Topology) -> None:
    """Raise UsageError if the file would not work on this topology, or would reach the real provider."""
    if topology is Topology.PUBLIC and not spec.wireguard:
        raise UsageError(f"{file}: the network public has no private addresses: add `wireguard: true`")
    if topology is not Topology.PUBLIC and spec.wireguard:
        raise UsageError(f"{file}: with wireguard, hosts have public addresses only: take --network public")
    announce = spec.entry.announce
    # Only a provider's API can be replaced by the lab's. A command or a name server would be the real one.
    if announce and (topology is Topology.PLAIN or not announce.provider):
        addresses = (announce.dns, *(site.entry.vip for site in spec.by_site), *(host.public for host in spec.hosts))
        if real := [address for address in addresses if address and IPv4Address(address).is_global]:
            raise UsageError(
                f"{file}: {real[0]} is a real address, and announce would lead customers away from the real servers: "
                "use a holdfast lab copy"
            )
    if topology is not Topology.PLAIN and announce and announce.provider and announce.endpoint != ENDPOINT:
        raise UsageError(f"{file}: the lab would ask the real provider: add `endpoint: {ENDPOINT}` to announce")


def lab_copy(
    folder: Annotated[Path, typer.Argument(help="A new folder, or that of an earlier copy.")],
    network: Annotated[
        IPv4Network, typer.Option("--network", parser=IPv4Network, metavar="CIDR", help="The network of the lab.")
    ] = IPv4Network("10.77.0.0/24"),
    file: FileOption = CLUSTER_FILE,
) -> None:
    """Write a copy of the cluster file for a lab beside production.

    The copy has other addresses, keeps its backups on its own machines, alerts nobody, and asks for no public
    certificate. It has no data and no secrets of production.
    """
    copy, target = rewrite_for_lab(cluster_text(file), file.resolve(), network), folder / CLUSTER_FILE
    if any(folder.glob("*")) and not is_lab_copy(target):
        raise UsageError(f"{folder} is not empty, and holds no earlier copy: name a new folder")
    folder.mkdir(parents=True, exist_ok=True)
    target.write_text(copy.text)
    without = f", without {', '.join(copy.left_out)}" if copy.left_out else ""
    say(f"wrote {target}{without}. Next, in {folder}: sudo holdfast lab up")


def lab_down(file: FileOption = CLUSTER_FILE) -> None:
    """Remove every machine of the lab, and set its secrets and releases aside. Reports and the image cache stay.

    The state of real servers is never touched.
    """
    folder = state_folder(file)
    with on_interrupt("run holdfast lab down again to continue"):
        # Without a lab there is only state to set aside, which needs no root.
        if lab_state.has_lab(folder) or not lab_obstacle():
            lab_of(file, open_design(file)).down()
        if lab_state.retire_lab_state(folder):
            say(f"the next servers get new secrets; those of the lab are in {FOLDER}/{lab_state.FORMER_LAB}")


def lab_status(file: FileOption = CLUSTER_FILE, output: OutputOption = Format.TEXT) -> None:
    """Show which machines are on."""
    states = lab_of(file, open_design(file)).status()
    lines = "\n".join(f"{machine.name:<12} {machine.address:<16} {machine.power}" for machine in states)
    emit(output, {"schema_version": 1, "machines": [plain(machine) for machine in states]}, lines)


def lab_shell(
    name: NameArgument,
    command: Annotated[list[str] | None, typer.Argument(help="A command instead of a shell, after --.")] = None,
    file: FileOption = CLUSTER_FILE,
) -> None:
    """Enter a machine as root, without SSH."""
    argv = lab_of(file, open_design(file)).shell_argv(name, command or ())
    os.execvp(argv[0], argv)  # noqa: S606


def lab_outside(
    command: Annotated[list[str] | None, typer.Argument(help="A command instead of a shell, after --.")] = None,
    file: FileOption = CLUSTER_FILE,
) -> None:
    """Open a shell where the operator and the customers are. Only from there is a provider's lab reached."""
    argv = lab_of(file, open_design(file)).outside_argv(command or [os.environ.get("SHELL", "sh")])
    os.execvp(argv[0], argv)  # noqa: S606


def lab_heal(file: FileOption = CLUSTER_FILE) -> None:
    """Undo every fault that a drill left active in the lab. Machines that are off stay off."""
    lab = lab_of(file, open_design(file))
    lab.heal()
    say(f"no injected fault is active in lab {lab.plan.name}")


def lab_power_off(names: NamesArgument, file: FileOption = CLUSTER_FILE) -> None:
    """Cut the power of machines at the same moment: like real ones, they lose what they have not flushed to disk."""
    lab_of(file, open_design(file)).power_off(*names)
    say(f"{_names_with_verb(names)} off. Next: holdfast status; holdfast lab power on {' '.join(names)}")


def lab_power_on(names: NamesArgument, file: FileOption = CLUSTER_FILE) -> None:
    """Switch machines on again."""
    lab_of(file, open_design(file)).power_on(*names)
    say(f"{_names_with_verb(names)} on. Next: holdfast status")


def _names_with_verb(names: list[str]) -> str:
    return f"{', '.join(names)} {'are' if names[1:] else 'is'}"


def new_lab(file: Path, design: Design, bare: bool = False, topology: Topology | None = None) -> Lab:
    """Return the lab of a design, ready to be created or started. Generates its SSH key on first use.

    Raises UsageError if the file uses services outside the lab, or the folder has state that is not a lab's.
    """
    folder = state_folder(file)
    lab_state.refuse_real_state(folder)
    if not is_lab(file) and not lab_state.is_left_by_lab(folder) and Vault.beside(file).hidden():
        raise UsageError(f"{folder} holds secrets that were not set for a lab: {lab_state.USE_A_COPY}")
    refuse_exits(file, design.spec)
    path = _key_file(file)
    if not path.exists():
        make_private_folder(path.parent)
        key = asyncssh.generate_private_key("ssh-ed25519", comment="holdfast-lab")
        files.replace(path.resolve(), key.export_private_key("openssh"), 0o600)
    return lab_of(file, design, bare, topology)


def lab_of(file: Path, design: Design, bare: bool = False, topology: Topology | None = None) -> Lab:
    """Return the lab that belongs to a cluster file's folder, without creating anything.

    ``topology`` defaults to the one that the lab was created with.
    """
    spec, folder, path = design.spec, file.resolve().parent, _key_file(file)
    key = asyncssh.read_private_key(path).export_public_key("openssh").decode().strip() if path.exists() else ""
    name = lab_name(spec.name, folder, key)
    topology = topology or read_topology(name)
    plain_lab = topology is Topology.PLAIN
    plan = LabPlan(
        name=name,
        network=str(spec.network),
        machines=tuple(MachinePlan(host.name, host.address, "" if plain_lab else host.public) for host in spec.hosts),
        packages=(*(() if bare else design.packages()), *(() if plain_lab else guest.PACKAGES)),
        authorized_key=key,
        reserved=tuple(site.entry.vip for site in spec.by_site if site.entry.vip),
        other_networks=tuple(str(site.network) for site in spec.sites[1:]),
        folder=str(folder),
        commands=() if bare else design.commands_ahead(),
        topology=topology,
    )
    return Lab(plan, say)


def _key_file(file: Path) -> Path:
    return state_folder(file) / LAB_KEY_FILE
