"""The ``lab`` commands: run a cluster on test machines on this computer."""

import os
from ipaddress import IPv4Network
from pathlib import Path
from typing import Annotated

import typer

from holdfast.cli.options import FileOption, Format, OutputOption, emit
from holdfast.cli.terminal import on_interrupt, say
from holdfast.common.errors import UsageError
from holdfast.config.load import cluster_text
from holdfast.core.design.design import to_json_data
from holdfast.core.opening import CLUSTER_FILE, is_lab_copy, open_design, state_folder
from holdfast.host.files import write
from holdfast.state import lab_state
from holdfast.state.vault import FOLDER
from holdfast.testing.lab.cluster_copy import rewrite_for_lab
from holdfast.testing.lab.disk import DEFAULT_SIZE_GB
from holdfast.testing.lab.lab import lab_obstacle
from holdfast.testing.lab.plan import Topology
from holdfast.testing.lab.steps import check_topology, lab_of, new_lab

NameArgument = Annotated[str, typer.Argument(help="The host's name in the cluster file.")]
NamesArgument = Annotated[list[str], typer.Argument(help="The names of hosts in the cluster file.")]


def lab_up(
    file: FileOption = CLUSTER_FILE,
    bare: Annotated[
        bool, typer.Option("--bare", help="Do not preinstall the cluster's packages; holdfast apply installs them.")
    ] = False,
    network: Annotated[
        Topology | None, typer.Option("--network", help="Simulate the network of this kind of provider.")
    ] = None,
    disk_gb: Annotated[
        int, typer.Option("--disk-gb", min=2, max=16000, help="Disk size; existing machines are not resized.")
    ] = DEFAULT_SIZE_GB,
) -> None:
    """Create and start one Debian machine for each host. Existing machines are kept."""
    with on_interrupt("run holdfast lab up again to continue, or holdfast lab down to remove the machines"):
        design = open_design(file)
        topology = network or (Topology.PUBLIC if design.spec.wireguard else lab_of(file, design).plan.topology)
        # Reject an unsuitable topology before the lab is created. Creating a lab writes its SSH key into this folder,
        # after which commands run here can no longer reach real servers.
        check_topology(file, design.spec, topology)
        lab = new_lab(file, design, bare, topology)
        lab.up(disk_gb)
    if lab.plan.simulates_provider:
        say("Next: holdfast lab outside, then holdfast apply in the shell that it opens")
    else:
        say("Next: holdfast apply")


def lab_copy(
    folder: Annotated[Path, typer.Argument(help="A new folder, or the folder of an earlier copy.")],
    network: Annotated[
        IPv4Network, typer.Option("--network", parser=IPv4Network, metavar="CIDR", help="The network of the lab.")
    ] = IPv4Network("10.77.0.0/24"),
    file: FileOption = CLUSTER_FILE,
) -> None:
    """Write a copy of the production cluster file that is safe to run in a lab.

    The copy has different addresses, keeps its backups on its own machines, alerts nobody, and asks for no public
    certificate. Production's data and secrets are not copied.
    """
    rewritten_file, target = rewrite_for_lab(cluster_text(file), file.resolve(), network), folder / CLUSTER_FILE
    if any(folder.glob("*")) and not is_lab_copy(target):
        raise UsageError(f"{folder} is not empty, and holds no earlier copy: name a new folder")
    folder.mkdir(parents=True, exist_ok=True)
    write(target, rewritten_file.text)
    omitted_settings = ", ".join(rewritten_file.omitted_settings)
    omissions_note = f", without {omitted_settings}" if omitted_settings else ""
    say(f"wrote {target}{omissions_note}. Next, in {folder}: sudo holdfast lab up")


def lab_down(file: FileOption = CLUSTER_FILE) -> None:
    """Remove every machine of the lab, and archive its secrets and releases. Reports and cached images are kept.

    The state of real servers is never touched.
    """
    folder = state_folder(file)
    with on_interrupt("run holdfast lab down again to continue"):
        # Removing machines needs root. So that step is skipped if no lab exists and this user could not run one; the
        # user can then still archive the secrets that an earlier lab has left.
        if lab_state.has_lab(folder) or not lab_obstacle():
            lab_of(file, open_design(file)).down()
        if lab_state.retire_lab_state(folder):
            say(f"future servers will get new secrets; the lab's secrets are now in {FOLDER}/{lab_state.FORMER_LAB}")


def lab_status(file: FileOption = CLUSTER_FILE, output: OutputOption = Format.TEXT) -> None:
    """Show which machines are on."""
    machines = lab_of(file, open_design(file)).status()
    lines = "\n".join(f"{machine.name:<12} {machine.address:<16} {machine.power}" for machine in machines)
    emit(output, {"machines": [to_json_data(machine) for machine in machines]}, lines)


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
    """Open a shell on the lab's outside network. A lab that simulates a provider is reachable only from there."""
    argv = lab_of(file, open_design(file)).outside_argv(command or [os.environ.get("SHELL", "sh")])
    os.execvp(argv[0], argv)  # noqa: S606


def lab_heal(file: FileOption = CLUSTER_FILE) -> None:
    """Undo every fault that a drill left active in the lab. Machines that are off stay off."""
    lab = lab_of(file, open_design(file))
    lab.heal()
    say(f"no injected fault is active in lab {lab.plan.name}")


def lab_power_off(names: NamesArgument, file: FileOption = CLUSTER_FILE) -> None:
    """Cut the power to the machines simultaneously. As on real servers, data not yet flushed to disk is lost."""
    lab_of(file, open_design(file)).power_off(*names)
    say(f"{_join_with_verb(names)} off. Next: holdfast status; holdfast lab power on {' '.join(names)}")


def lab_power_on(names: NamesArgument, file: FileOption = CLUSTER_FILE) -> None:
    """Switch machines on again."""
    lab_of(file, open_design(file)).power_on(*names)
    say(f"{_join_with_verb(names)} on. Next: holdfast status")


def _join_with_verb(names: list[str]) -> str:
    """Return the names with the matching verb: "a is", or "a, b are"."""
    return f"{', '.join(names)} {'are' if len(names) > 1 else 'is'}"
