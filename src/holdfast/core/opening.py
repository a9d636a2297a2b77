"""Open the cluster of a cluster file: its design, its state folder, and the connections to its hosts."""

import asyncio
from collections.abc import AsyncIterator, Iterable, Mapping, Sequence
from contextlib import asynccontextmanager
from dataclasses import replace
from functools import cache
from ipaddress import IPv4Address
from pathlib import Path

from holdfast.cli.terminal import print_event
from holdfast.common.errors import UsageError
from holdfast.config.load import cluster_text, load
from holdfast.config.sources.named_paths import locate_login_key
from holdfast.config.spec import LAB_COPY_HEADING, Host, Spec
from holdfast.core.apply import gate
from holdfast.core.cluster import Cluster
from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import PICTURE, RUNBOOK
from holdfast.core.contract.probes import Reading
from holdfast.core.design.bind import BindError
from holdfast.core.design.design import Design, make_design
from holdfast.core.errors import RunError
from holdfast.core.extensions import find_hooks
from holdfast.core.host_changes.transition import read_layout
from holdfast.features.sites.switch import find_site_in_charge, find_term_keepers
from holdfast.ssh.connection import Address, Wire, WireError
from holdfast.state.host_keys import read_recorded_keys
from holdfast.state.lab_state import HOST_KEYS, has_lab, refuse_lab_state, refuse_real_state
from holdfast.state.vault import FOLDER, LAB_KEY_FILE, Vault

CLUSTER_FILE = Path("cluster.yaml")


def resolve_application(file: Path, spec: Spec, name: str, option: str = "--app") -> str:
    """Return the layer name of the selected application. Raises UsageError if it is unknown or ambiguous."""
    app_names = [layer.name for layer in spec.of_kind("app")]
    if name in app_names or (not name and len(app_names) == 1):
        return name or app_names[0]
    if not app_names:
        raise UsageError(f"{file} has no application")
    problem = f"{file}: there is no application {name};" if name else "which application?"
    raise UsageError(f"{problem} {option} takes one of: {', '.join(app_names)}")


def refuse_during_live_import(spec: Spec, layer: str, operation: str) -> None:
    """Raise UsageError if ``operation`` would disturb a live import (the replication of data from an old server).

    ``layer`` is the application or the database that the operation changes, or "" for the whole cluster.
    """
    database_layers = [database_layer.name for database_layer in spec.of_kind("database")]
    for application in spec.live_imports.keys() & spec.layers.keys():
        database = getattr(spec.layers[application].options, "database", "")
        # An application that names no database layer may use any of them.
        may_be_app_database = layer in database_layers and database in ("", layer)
        if not layer or layer == application or may_be_app_database:
            raise UsageError(
                f"{operation} is not possible while {application} follows an old server; "
                "first end the live import with holdfast app import --cutover or --abort"
            )


def open_design(file: Path) -> Design:
    """Load a cluster file and return its design. Raises SpecError, or BindError if a layer is missing."""
    spec = load(file)
    if missing_layers := sorted(spec.live_imports.keys() - spec.layers.keys()):
        hint = "put it back, and run holdfast app import --abort"
        raise UsageError(f"{file} lacks the layer {missing_layers[0]}, which follows an old server: {hint}")
    try:
        return make_design(spec)
    except BindError as error:
        raise BindError(f"{file}: {error}; is a layer missing?") from error


def open_cluster(file: Path, timeout_s: float = gate.TIMEOUT_S, without: Sequence[str] | None = None) -> Cluster:
    """Return the Cluster for a cluster file. Raises the errors of `open_design` and `cluster_of`."""
    return cluster_of(file, open_design(file), timeout_s, without)


def cluster_of(
    file: Path, design: Design, timeout_s: float = gate.TIMEOUT_S, without: Sequence[str] | None = None
) -> Cluster:
    """Return the Cluster for a cluster file and its design. ``without`` names hosts that are not contacted.

    Raises VaultError, or UsageError in these cases:

    - ``without`` names an unknown host, or all hosts.
    - A lab would use the state or services of production.
    - Production would use the state of a lab.
    """
    if is_lab(file):
        refuse_real_state(state_folder(file))
        for check_lab in find_hooks(lambda extension: extension.check_lab):
            check_lab(file, design.spec)
    else:
        refuse_lab_state(state_folder(file))
    host_names = {host.name for host in design.spec.hosts}
    without = without or ()
    vault = Vault.beside(file)
    # The layout lists the hosts as of the last apply, so it still has those that were since removed from the file.
    layout = read_layout(vault.path.parent) if without else None
    former_hosts = layout.host_names if layout else set()
    for host in without:
        if host not in host_names | former_hosts:
            raise UsageError(f"--without {host}: no such host in {file}; known: {', '.join(sorted(host_names))}")
    if host_names <= set(without):
        raise UsageError(f"--without leaves out every host of {file}: no host is left to ask")

    async def connect_by_name(host: str) -> Wire:
        return await connect(address_of(file, design.spec, host))

    async def connect_to_host(host: Host) -> Wire:
        return await connect(address_of(file, replace(design.spec, hosts=(host,)), host.name))

    # The web console's topology diagram and its runbook are rendered only on first use, because most commands need
    # neither. The result is cached, because planning reads it many times.
    render_pages = cache(lambda: _render_local_values(design))
    return Cluster(
        file,
        design,
        vault,
        connect_by_name,
        print_event,
        timeout_s,
        frozenset(without),
        render_pages,
        connect_to_host,
    )


def _render_local_values(design: Design) -> dict[str, str]:
    values = {PICTURE: "", RUNBOOK: ""}
    for render in find_hooks(lambda extension: extension.local_values):
        values |= render(design)
    return values


def site_in_charge(cluster: Cluster) -> str:
    """Return the site in charge, or "" if the cluster has no sites. Raises RunError if no server names that site."""
    if not cluster.design.spec.sites:
        return ""
    if site := find_site_in_charge(asyncio.run(cluster.observe(find_term_keepers(cluster.design)))):
        return site
    raise RunError("no host reports which site is in charge; holdfast status says why")


def find_leader_hosts(design: Design, layer: str, readings: Mapping[Member, Reading]) -> list[str]:
    """Return the hosts on which a layer has a leader, according to ``readings``."""
    members = design.members_of(design.member_name_for(layer))
    return [member.host for member in members if gate.is_leader(design, member, readings)]


def without_standby(cluster: Cluster) -> Cluster:
    """Return the cluster with the hosts of any standby site excluded. Raises RunError."""
    site = site_in_charge(cluster)
    standby_hosts = {host.name for host in cluster.design.spec.hosts if host.site != site}
    return replace(cluster, excluded_hosts=cluster.excluded_hosts | standby_hosts) if standby_hosts else cluster


async def keep_open(wire: Wire) -> None:
    """Keep a connection open for its forwarded ports until it is lost or the user presses Ctrl-C."""
    while (await wire.run(("true",))).exit_code == 0:
        await asyncio.sleep(10)


async def connect(address: Address) -> Wire:
    """Open a connection to a host. Raises WireError with a readable reason."""
    from holdfast.ssh import client as ssh

    return await ssh.connect(address)


@asynccontextmanager
async def closing_wire(wire: Wire) -> AsyncIterator[Wire]:
    """Yield a connection, and close it when the block ends."""
    try:
        yield wire
    finally:
        await wire.close()


@asynccontextmanager
async def connect_to_first(cluster: Cluster, hosts: Iterable[str]) -> AsyncIterator[tuple[str, Wire]]:
    """Yield the first of ``hosts`` that answers, and a connection to it. Raises RunError if none answers."""
    reasons = []
    for host in hosts:
        try:
            wire = await cluster.connect(host)
        except WireError as error:
            reasons.append(str(error))
            continue
        async with closing_wire(wire):
            yield host, wire
        return
    raise RunError("\n".join(reasons))


def state_folder(file: Path) -> Path:
    """Return the folder beside a cluster file that holds its vault, releases and history."""
    return file.resolve().parent / FOLDER


def authority_file(file: Path) -> Path:
    """Return the path of the cluster's CA certificate. The file exists only after the first apply."""
    return state_folder(file) / "ca.crt"


def address_of(file: Path, spec: Spec, host: str) -> Address:
    """Return the SSH address of a host, including the login key.

    In a lab's folder the address always leads to a lab machine, even if the file describes real servers.
    Raises LabError if the lab's machines cannot be reached from here.
    """
    folder, server = file.resolve().parent, spec.host(host)
    address = Address(
        host, server.address, spec.ssh.port, spec.ssh.user, key_file=None, known_keys_file=folder / FOLDER / HOST_KEYS
    )
    if is_lab(file):
        # While the lab is off, its addresses may lead to real servers. Offer only the lab's own key, which real
        # servers do not accept.
        ssh_name = server.public if uses_public_addresses(folder) else ""
        return replace(address, key_file=folder / FOLDER / LAB_KEY_FILE, in_lab=True, ssh_name=ssh_name)
    return replace(
        address,
        user=spec.ssh.user if spec.ssh.has_explicit_user else "",
        key_file=locate_login_key(folder, spec.ssh.key) if spec.ssh.key else None,
        # Log in only with a key in ssh.operators, so that operators cannot lock themselves out.
        allowed_keys=tuple(spec.ssh.operators.values()),
        ssh_name=server.ssh or server.public,
        jump_host=spec.ssh.jump,
        host_key=server.host_key,
        recorded_key=read_recorded_keys(file).get(server.address, ""),
    )


def is_lab(file: Path) -> bool:
    """Return whether the hosts of a cluster file are lab machines."""
    return has_lab(state_folder(file)) or is_lab_copy(file)


def uses_public_addresses(folder: Path) -> bool:
    """Return whether a folder's lab simulates a provider. Raises LabError if such a lab is unreachable from here."""
    return any(hook(folder) for hook in find_hooks(lambda extension: extension.lab_uses_public_addresses))


def addresses_outside_lab(file: Path, spec: Spec) -> tuple[str, ...]:
    """Return the public and floating addresses in a lab's cluster file that lead to real servers.

    There are none if the file has no lab. There are also none if the lab simulates a hosting provider. For such a
    lab, LabError is raised unless this process runs under ``holdfast lab outside``.
    """
    if not is_lab(file) or uses_public_addresses(file.resolve().parent):
        return ()
    addresses = (*(host.public for host in spec.hosts), *(site.edge.vip for site in spec.by_site))
    networks = [site.network for site in spec.by_site]
    return tuple(
        address
        for address in addresses
        if address and not any(IPv4Address(address) in network for network in networks)
    )


def refuse_real_addresses(file: Path, spec: Spec) -> None:
    """Raise UsageError or LabError if a scan or test load that is meant for a lab would reach real servers."""
    if real_addresses := addresses_outside_lab(file, spec):
        raise UsageError(
            f"{file}: this folder has a lab, but {', '.join(real_addresses)} would lead to real servers; "
            "either run holdfast lab down and then holdfast lab up --network, which simulates the servers' provider, "
            "or work on a copy made by holdfast lab copy"
        )


def is_lab_copy(file: Path) -> bool:
    """Return whether ``holdfast lab copy`` wrote the cluster file."""
    return file.is_file() and cluster_text(file).startswith(LAB_COPY_HEADING)
