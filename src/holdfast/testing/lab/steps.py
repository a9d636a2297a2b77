"""The lab of a cluster file: one test machine for each of its hosts, all on this computer."""

from ipaddress import IPv4Address
from pathlib import Path

from holdfast.cli.terminal import say
from holdfast.common.errors import UsageError
from holdfast.config.spec import Spec
from holdfast.core.design.design import Design
from holdfast.core.opening import is_lab, state_folder
from holdfast.host import files
from holdfast.ssh.library import asyncssh
from holdfast.state import lab_state
from holdfast.state.folder import claim
from holdfast.state.vault import LAB_KEY_FILE, Vault, make_private_folder
from holdfast.testing.lab import guest
from holdfast.testing.lab.computer import require_linux
from holdfast.testing.lab.extension import refuse_outside_services
from holdfast.testing.lab.lab import Lab, LabPlan, MachinePlan
from holdfast.testing.lab.owner import lab_name, read_topology
from holdfast.testing.lab.plan import Topology
from holdfast.testing.lab.topology import ENDPOINT


def check_topology(file: Path, spec: Spec, topology: Topology) -> None:
    """Raise UsageError if the cluster would not work on the lab's network topology, or would call a real provider."""
    if topology is Topology.PUBLIC and not spec.wireguard:
        raise UsageError(f"{file}: with --network public, hosts have no private addresses: add `wireguard: true`")
    if topology is not Topology.PUBLIC and spec.wireguard:
        raise UsageError(f"{file}: with `wireguard`, hosts have public addresses only: use --network public")
    announce = spec.edge.announce
    # `announce` says how the floating address is moved. The lab can imitate a provider's API, unless its topology is
    # PLAIN. In every other case, `announce` would use a real command, name server or API.
    if announce and (topology is Topology.PLAIN or not announce.provider):
        addresses = (announce.dns, *(site.edge.vip for site in spec.by_site), *(host.public for host in spec.hosts))
        if real_addresses := [address for address in addresses if address and IPv4Address(address).is_global]:
            raise UsageError(
                f"{file}: {real_addresses[0]} is a real address, and `announce` would divert customers from the real "
                "servers: work on a copy made by holdfast lab copy"
            )
    if topology is not Topology.PLAIN and announce and announce.provider and announce.endpoint != ENDPOINT:
        raise UsageError(f"{file}: the lab would call the real provider: add `endpoint: {ENDPOINT}` to `announce`")


def new_lab(file: Path, design: Design, bare: bool = False, topology: Topology | None = None) -> Lab:
    """Return the lab of a design, ready to be created or started. Generates its SSH key on first use.

    Raises UsageError if the file uses services outside the lab, or if the state folder was not made for a lab.
    """
    require_linux()
    folder = state_folder(file)
    lab_state.refuse_real_state(folder)
    if not is_lab(file) and not lab_state.is_left_by_lab(folder) and Vault.beside(file).secret_names():
        raise UsageError(
            f"{folder} holds secrets that were not set for a lab. If you meant them for one, remove them (holdfast "
            "secret list, holdfast secret remove NAME), and set them again after lab up. If they are for real "
            f"servers, {lab_state.LAB_COPY_HINT}"
        )
    refuse_outside_services(file, design.spec)
    key_file = _key_file(file)
    if not key_file.exists():
        claim(folder)
        make_private_folder(key_file.parent)
        key = asyncssh.generate_private_key("ssh-ed25519", comment="holdfast-lab")
        files.replace(key_file.resolve(), key.export_private_key("openssh"), 0o600)
    return lab_of(file, design, bare, topology)


def lab_of(file: Path, design: Design, bare: bool = False, topology: Topology | None = None) -> Lab:
    """Return the lab that belongs to a cluster file's folder, without creating anything.

    With ``bare``, the machines start without the design's packages. ``topology`` defaults to the one that the lab was
    created with.
    """
    spec, folder, key_file = design.spec, file.resolve().parent, _key_file(file)
    public_key = (
        asyncssh.read_private_key(key_file).export_public_key("openssh").decode().strip() if key_file.exists() else ""
    )
    name = lab_name(spec.name, folder, public_key)
    topology = topology or read_topology(name)
    is_plain = topology is Topology.PLAIN
    design_packages = () if bare else design.packages()
    topology_packages = () if is_plain else guest.PACKAGES
    plan = LabPlan(
        name=name,
        network=str(spec.network),
        machines=tuple(MachinePlan(host.name, host.address, "" if is_plain else host.public) for host in spec.hosts),
        packages=(*design_packages, *topology_packages),
        authorized_key=public_key,
        reserved=tuple(site.edge.vip for site in spec.by_site if site.edge.vip),
        other_networks=tuple(str(site.network) for site in spec.sites[1:]),
        folder=str(folder),
        commands=() if bare else design.package_only_commands(),
        topology=topology,
        debian=spec.debian,
    )
    return Lab(plan, say)


def _key_file(file: Path) -> Path:
    return state_folder(file) / LAB_KEY_FILE
