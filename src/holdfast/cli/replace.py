"""The verb that replaces dead servers with empty ones, or the data of one member with a new copy."""

import asyncio
from typing import Annotated

import typer

from holdfast.cli.changes import apply_plan, show_and_perform
from holdfast.cli.common import (
    CLUSTER_FILE,
    FileOption,
    TakeOverOption,
    TimeoutOption,
    address_of,
    cluster_of,
    open_design,
)
from holdfast.cli.preflight import SkipPreflightOption
from holdfast.cli.terminal import YesOption, confirm, say
from holdfast.design.cluster_status import irreplaceable
from holdfast.design.design import Design
from holdfast.model.errors import UsageError
from holdfast.runner import gate, rebuild
from holdfast.runner.cluster import Cluster
from holdfast.runner.errors import RunError
from holdfast.runner.transition import forget_layout
from holdfast.runner.vault import Vault
from holdfast.wire.base import Address
from holdfast.wire.known_keys import KnownKeys
from holdfast.wire.ssh import HostKey, shown_key


def replace(
    hosts: Annotated[list[str], typer.Argument(help="The hosts that have new machines at the same addresses.")],
    host_key: Annotated[
        list[str] | None,
        typer.Option("--host-key", help="Fingerprint of a new machine's SSH host key: SHA256:…; one for each host."),
    ] = None,
    layer: Annotated[
        str, typer.Option("--layer", help="Keep the server, and rebuild only its copy of this layer's data.")
    ] = "",
    file: FileOption = CLUSTER_FILE,
    yes: YesOption = False,
    timeout_s: TimeoutOption = gate.TIMEOUT_S,
    take_over: TakeOverOption = False,
    skip_preflight: SkipPreflightOption = False,
) -> None:
    """Replace dead servers with new, empty ones. Run it again if it was interrupted.

    It refuses if that would cost a quorum, or the only copy of some data. When all HOSTS are
    named, none of the old ones is left: the databases come from their backups.

    With --layer, one host copies a database or the shared files again from the other hosts.
    """
    design = open_design(file)
    known = [each.name for each in design.spec.hosts]
    if unknown := [host for host in hosts if host not in known]:
        raise UsageError(f"no host {unknown[0]} in {file}; known: {', '.join(known)}")
    if layer:
        if len(hosts) > 1 or host_key:
            raise UsageError("--layer rebuilds one member on its present server: name one host, and no --host-key")
        rebuild_member(cluster_of(file, design, timeout_s), layer, hosts[0], yes)
        return
    if set(known) == set(hosts):
        refuse_without_backups(design, cluster_of(file, design).vault)
        origin = "none of the old servers is left: the databases come from their backups"
    else:
        refuse_irreplaceable(design, hosts, cluster_of(file, design, timeout_s, without=hosts))
        origin = "their members rejoin the cluster and copy the data from the others"
    for host in hosts:
        where = address_of(file, design.spec, host)
        accept_host_key(where, asyncio.run(shown_key(where)), host_key or [], yes)
        say(f"{host} gets {', '.join(member.component for member in design.on(host))}")
    say(origin)
    cluster = cluster_of(file, design, timeout_s)
    if set(known) == set(hosts):
        forget_layout(cluster.vault.path.parent)
    if set(hosts) & set(design.spec.hosts_of("edge")):
        # The old server had the key of the public certificate, and may have planted its own.
        cluster.vault.start_generation()
    plan = asyncio.run(cluster.plan())
    command = " ".join(("replace", *hosts))
    apply_plan(cluster, plan, yes, diffs=False, take_over=take_over, command=command, skip_preflight=skip_preflight)


def rebuild_member(cluster: Cluster, layer: str, host: str, yes: bool) -> None:
    """Show how the member of a layer on a host is rebuilt, ask, and do it. Raises UsageError, RunError."""
    member = rebuild.find_member(cluster.design, layer, host)
    readings = asyncio.run(cluster.observe(cluster.design.of(member.component)))
    show_and_perform(cluster, rebuild.plan_rebuild(cluster.design, member, readings), yes)
    say(f"{member.name} is healthy. Next: holdfast status")


def refuse_irreplaceable(design: Design, hosts: list[str], others: Cluster) -> None:
    """Raise RunError when those that are left could not do without some hosts."""
    status = asyncio.run(others.status())
    readings = dict(status.members)
    standby = {each.name for each in design.spec.hosts if status.term and each.site != status.term.site}
    if standby == set(hosts) and status.serving:
        # A whole site begins again, as a copy of the one in charge.
        return
    if reasons := [reason for host in hosts for reason in irreplaceable(design, host, readings)]:
        hint = "bring the other members back first, or the old machine; nothing was changed"
        raise RunError("\n".join((f"{', '.join(hosts)} cannot be replaced now:", *reasons, hint)))


def refuse_without_backups(design: Design, vault: Vault) -> None:
    """Raise RunError when there is nothing that new servers could go on with: no backups, or no key to them."""
    if not design.state_copies():
        raise RunError(
            "none of the old servers would be left, and the file names no off-site storage that has their data"
        )
    if not vault.path.exists():
        raise RunError("this folder does not know the key of the backups: holdfast join gets it")


def accept_host_key(where: Address, key: HostKey, expected: list[str], yes: bool) -> None:
    """Accept the machine's SSH host key when it is an expected one, or when the person at the terminal says so."""
    if where.host_key and where.host_key != key.fingerprint:
        raise RunError(
            f"{where} shows the SSH host key {key.fingerprint}: if it is the right one, "
            f"write it into hosts.{where.host}.host_key"
        )
    if expected and key.fingerprint not in expected:
        shown = " or ".join(expected)
        raise RunError(f"{where} shows the SSH host key {key.fingerprint}, not {shown}")
    known = KnownKeys(where.known_keys)
    if known.get(where.address) == key.line:
        say(f"{where.host} shows the SSH host key that is known: continuing an interrupted replacement")
        return
    if not expected and not where.host_key:
        say(f"the machine at {where.destination} shows the SSH host key {key.fingerprint}")
        say("on its own console, for comparison: ssh-keygen -lf /etc/ssh/ssh_host_ed25519_key.pub")
        if yes:
            raise RunError(
                f"--yes does not accept an unverified key: if it is the right one, add --host-key {key.fingerprint}"
            )
        confirm(f"Is that the new {where.host}?", yes=False)
    known.learn(where.address, key.line)
