"""Replace dead servers with empty ones, or rebuild one member's data."""

import asyncio
from dataclasses import replace

from holdfast.cli.terminal import confirm, say
from holdfast.core.apply.steps import apply_plan, show_and_perform
from holdfast.core.cluster import Cluster
from holdfast.core.design.design import Design
from holdfast.core.errors import RunError
from holdfast.core.host_changes.transition import forget_layout
from holdfast.core.opening import address_of, cluster_of
from holdfast.core.status.status import replacement_obstacles
from holdfast.features.replace import rebuild
from holdfast.ssh.client import HostKey, fetch_host_key
from holdfast.ssh.connection import Address
from holdfast.ssh.known_keys import KnownKeys
from holdfast.state.vault import Vault


def replace_hosts(
    cluster: Cluster, hosts: list[str], fingerprints: list[str], *, yes: bool, take_over: bool, skip_preflight: bool
) -> None:
    """Set up new machines at the addresses of ``hosts``. ``fingerprints`` identify their SSH host keys.

    Raises RunError if the cluster cannot do without the old machines, or if a key is not accepted.
    """
    design = cluster.design
    replaces_all = {host.name for host in design.spec.hosts} == set(hosts)
    if replaces_all:
        refuse_without_backups(design, cluster.vault)
        data_origin = "none of the old servers is left: the databases will be restored from backups"
    else:
        refuse_irreplaceable(design, hosts, cluster_of(cluster.file, design, cluster.gate_timeout_s, without=hosts))
        data_origin = "the new members rejoin the cluster and copy the data from the other hosts"
    for host in hosts:
        address = address_of(cluster.file, design.spec, host)
        accept_host_key(address, asyncio.run(fetch_host_key(address)), fingerprints, yes)
        say(f"{host} gets {', '.join(member.component for member in design.members_on(host))}")
    say(data_origin)
    if replaces_all:
        forget_layout(cluster.vault.path.parent)
    if set(hosts) & set(design.spec.hosts_of("edge")):
        # An intruder on the old server may have read or changed the private key of the public certificate. A new
        # "generation" in the vault makes the edge hosts replace that key.
        cluster.vault.start_generation()
    cluster = replace(cluster, is_in_repair=True)
    plan = asyncio.run(cluster.plan())
    command = " ".join(("replace", *hosts))
    apply_plan(cluster, plan, yes, diffs=False, take_over=take_over, command=command, skip_preflight=skip_preflight)


def rebuild_member(cluster: Cluster, layer: str, host: str, yes: bool) -> None:
    """Rebuild a layer's member on a host, after showing the steps and confirming. Raises UsageError, RunError."""
    member = rebuild.find_member(cluster.design, layer, host)
    readings = asyncio.run(cluster.observe(cluster.design.members_of(member.component)))
    show_and_perform(cluster, rebuild.plan_rebuild(cluster.design, member, readings), yes)
    say(f"{member.name} is healthy. Next: holdfast status")


def refuse_irreplaceable(design: Design, hosts: list[str], remaining_cluster: Cluster) -> None:
    """Raise RunError if the remaining cluster cannot do without ``hosts``."""
    status = asyncio.run(remaining_cluster.status())
    readings = dict(status.members)
    # With two sites, `status.term` names the site that takes writes. The other site is the standby.
    standby_hosts = {host.name for host in design.spec.hosts if status.term and host.site != status.term.site}
    if standby_hosts == set(hosts) and status.serving:
        # The whole standby site is rebuilt as a copy of the site in charge.
        return
    if reasons := [reason for host in hosts for reason in replacement_obstacles(design, host, readings)]:
        hint = "bring the other members back first, or start the old machine again; nothing was changed"
        raise RunError("\n".join((f"{', '.join(hosts)} cannot be replaced now:", *reasons, hint)))


def refuse_without_backups(design: Design, vault: Vault) -> None:
    """Raise RunError if there are no off-site backups to restore to new servers, or no key to decrypt them."""
    if not design.state_copies():
        raise RunError(
            "none of the old servers would be left, and the cluster file names no off-site storage to restore from"
        )
    if not vault.path.exists():
        raise RunError("the key that decrypts the backups is not in this folder: run holdfast join to fetch it")


def accept_host_key(address: Address, key: HostKey, fingerprints: list[str], yes: bool) -> None:
    """Trust a new machine's SSH host key if it is expected or the operator confirms it. Raises RunError."""
    if address.host_key and address.host_key != key.fingerprint:
        raise RunError(
            f"{address} shows the SSH host key {key.fingerprint}: if it is the right one, "
            f"write it into hosts.{address.host}.host_key"
        )
    if fingerprints and key.fingerprint not in fingerprints:
        expected = " or ".join(fingerprints)
        raise RunError(f"{address} shows the SSH host key {key.fingerprint}, not {expected}")
    known_keys = KnownKeys(address.known_keys_file)
    if known_keys.get(address.address) == key.line:
        say(f"the SSH host key of {address.host} is already trusted: continuing an interrupted replacement")
        return
    if not fingerprints and not address.host_key:
        say(f"the machine at {address.destination} shows the SSH host key {key.fingerprint}")
        say("to compare, run this on the machine's console: ssh-keygen -lf /etc/ssh/ssh_host_ed25519_key.pub")
        if yes:
            raise RunError(
                f"--yes does not accept an unverified key: if it is the right one, add --host-key {key.fingerprint}"
            )
        confirm(f"Is that the new {address.host}?", yes=False)
    known_keys.store(address.address, key.line)
