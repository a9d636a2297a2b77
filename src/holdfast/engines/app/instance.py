"""An application with the option ``single``: its web server, the *instance*, runs on one host at a time.

On each host, a *guard* process (see `workers.py`) competes for a lock, and the winner starts the instance.
`service/instance.py` fences the instance and moves it to another host. The application's main systemd unit runs no
web server; it only prepares its host, so that a takeover is quick.
"""

import shlex
from collections.abc import Iterator, Mapping

from holdfast.config.options.folders import shared_folder_paths
from holdfast.config.spec import Layer, Spec
from holdfast.core.contract.context import Context
from holdfast.core.contract.hooks.site_state import FOLDER_OPEN_MODE
from holdfast.core.contract.kinds import SharedFolderTerms
from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import File, Package, Part
from holdfast.core.contract.probes import Reading, State
from holdfast.core.contract.services import HANDSHAKE_TIMEOUT_MS, ServiceProxyTerms
from holdfast.core.contract.task import Task, until_role_left
from holdfast.core.contract.templates import render
from holdfast.core.contract.warnings import Code
from holdfast.engines.app.readings import INSTANCE_ROLE
from holdfast.engines.app.spec import AppOptions, app_name, container_id_range, port_of, program_path, web_unit

# The longest time from the loss of the instance's host until another host has started the instance.
TAKEOVER_S = 15


def permit_file(layer: Layer) -> str:
    """Return the file that exists while this host may run the instance. It is in the guard's runtime directory."""
    return f"/run/{app_name(layer)}-single/permit"


def instance_settings(spec: Spec, layer: Layer, guard_unit: str) -> dict[str, object]:
    """Return the guard's `InstanceSettings`."""
    return {
        "unit": web_unit(layer),
        "guard_unit": guard_unit,
        "fence_file": _fence_file(layer),
        "fence_table": _table_name(layer, "fence"),
        "permit_file": permit_file(layer),
        "failure_file": f"/run/{app_name(layer)}-single.failed",
        "shared_folders": sorted(shared_folder_paths(spec, layer).values()),
    }


def _fence_file(layer: Layer) -> str:
    return f"/etc/holdfast/{app_name(layer)}-single/fence.nft"


def _table_name(layer: Layer, purpose: str) -> str:
    return f"holdfast_{purpose}_{app_name(layer).replace('-', '_')}"


def instance_parts(context: Context) -> Iterator[Part]:
    """Yield the firewall rules that fence the instance, and the script that drains it before it stops."""
    layer, user = context.layer, app_name(context.layer)
    users = [f'"{user}"']
    if AppOptions.of(layer).image:
        first_id, last_id = container_id_range(layer)
        users.append(f"{first_id}-{last_id}")
    ports = sorted({port for folder in context.bindings_of(SharedFolderTerms) for port in folder.offer.terms.ports})
    fence_table, drain_table = _table_name(layer, "fence"), _table_name(layer, "drain")
    yield from (Package("nftables"), Package("iproute2"))
    fence_rules = render(__package__, "fence.nft.j2", user=user, users=users, table=fence_table, storage_ports=ports)
    yield File(_fence_file(layer), fence_rules)
    drain_script = render(
        __package__,
        "drain.sh.j2",
        user=user,
        table=drain_table,
        port=port_of(layer),
        proxies=context.bindings_of(ServiceProxyTerms),
        handshake_s=HANDSHAKE_TIMEOUT_MS / 1000,
    )
    yield File(program_path(layer, "drain"), drain_script, mode=0o755)


def after_folder_opens(spec: Spec, layer: Layer, command: str) -> str:
    """Wrap ``command`` so that it waits until the shared folder is accessible.

    After a switch between sites, the folder's mount point gets `FOLDER_OPEN_MODE` only when all files have arrived.
    """
    folders = shared_folder_paths(spec, layer).values()
    if not folders or not AppOptions.of(layer).single:
        return command
    mount_point = next(iter(folders)).rpartition("/")[0]
    script = f'until [ "$(stat --format=%a {mount_point})" = {FOLDER_OPEN_MODE:o} ]; do sleep 1; done; exec "$@"'
    return f"/bin/sh -c {shlex.quote(script)} wait {command}"


def move_task(context: Context, guard_command: tuple[str, ...], target_host: str, timeout_s: float) -> Task:
    """Return the task that moves the instance from this host to ``target_host``.

    If ``target_host`` is "", any other host may take over.
    """
    member = context.member

    def select_pending(readings: Mapping[Member, Reading]) -> tuple[Member, ...]:
        """Return the members that the move is still waiting for. The move is complete when there are none."""
        select_if_still_here = until_role_left(member, INSTANCE_ROLE)
        if tuple(select_if_still_here(readings)):
            # The instance may have failed on its new host and returned here. Include that host, because its journal
            # shows why the instance failed.
            failed_members = (other for other, reading in readings.items() if Code.INSTANCE_MOVED in reading.warnings)
            return tuple(dict.fromkeys((member, *failed_members)))
        holders = [other for other, reading in readings.items() if reading.role == INSTANCE_ROLE]
        if not holders:
            return (member,) if readings[member].state is State.STARTING else ()
        return tuple(holder for holder in holders if readings[holder].state is State.DOWN)

    target_arguments = (target_host,) if target_host else ()
    return Task(
        member,
        argv=(*guard_command, "move", *target_arguments),
        description=f"move the instance from {member.name} to {target_host or 'another host'}",
        reason="the old instance ends before the new one starts",
        interruption="requests wait at the edge until the application has started",
        pending=select_pending,
        timeout_s=timeout_s,
    )
