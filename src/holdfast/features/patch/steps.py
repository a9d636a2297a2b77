"""Install package updates, one host after the other."""

import asyncio
from collections.abc import Mapping
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from holdfast.cli.terminal import say, show
from holdfast.common.errors import UsageError
from holdfast.common.event import Event
from holdfast.common.text import clean, counted, format_list
from holdfast.core.agent import HelperError
from holdfast.core.apply.steps import perform
from holdfast.core.cluster import Cluster
from holdfast.core.errors import RunError, UnreachableError
from holdfast.core.fleet import observe, run_on_hosts
from holdfast.core.opening import resolve_application
from holdfast.core.operation import Operation
from holdfast.core.plan.output import step_lines
from holdfast.core.plan.plan import redact_secrets
from holdfast.features.audit.exposure import send_exposure
from holdfast.features.audit.lists import VulnerabilityLists, load_newest_lists
from holdfast.features.patch import orders
from holdfast.features.patch.orders import Patch
from holdfast.features.patch.types import PatchOrder, PendingUpdates
from holdfast.host import records
from holdfast.ssh.connection import Wire
from holdfast.testing.drills.environment_of_file import find_lab
from holdfast.testing.lab.processes import find_running_machines

_ALL_HOSTS_NEEDED = "nothing was changed: patching takes one host out of service, so all hosts must be up"


@dataclass(frozen=True, slots=True)
class PatchOptions:
    """The options of ``holdfast host patch``. By default, only security updates are installed.

    - ``package_names``: update only these packages.
    - ``all_updates``: install every available update.
    - ``rollback``: go back to the versions that were installed before the last patch run.
    - ``ignored_apps``: the applications whose health is ignored.
    - ``lists_folder``: a folder with vulnerability lists, which are otherwise downloaded.
    """

    package_names: tuple[str, ...]
    all_updates: bool
    rollback: bool
    ignored_apps: tuple[str, ...]
    lists_folder: Path | None
    timeout_s: float


def patch_hosts(cluster: Cluster, options: PatchOptions, check_only: bool, yes: bool) -> None:
    """Show the pending updates and, unless ``check_only``, install them after confirmation. Raises RunError."""
    file, rollback = cluster.file, options.rollback
    cluster = _with_lab_reboots(cluster)
    ignored_apps = tuple(
        resolve_application(file, cluster.design.spec, name, "--despite") for name in options.ignored_apps
    )
    vulnerability_lists = (
        VulnerabilityLists() if rollback else _load_vulnerability_lists(cluster, options.lists_folder)
    )
    patch_order = PatchOrder(
        datetime.now(UTC).isoformat(timespec="seconds"),
        roll_back=rollback,
        timeout_s=options.timeout_s,
        ignored_applications=ignored_apps,
    )
    steps = asyncio.run(_plan_patches(cluster, patch_order, options, vulnerability_lists))
    show(step_lines(*steps))
    if not steps:
        say("there is nothing to roll back" if rollback else "there is nothing to patch")
    elif not check_only:
        arguments = options.package_names
        if rollback:
            arguments = ("--rollback",)
        elif options.all_updates:
            arguments = ("--all",)
        command = " ".join(("patch", *arguments, *(f"--despite {name}" for name in ignored_apps)))
        perform(cluster, Operation(command, steps), yes)
        say(f"{'rolled back' if rollback else 'patched'} {counted(len(steps), 'host')}. Next: holdfast status")


def _load_vulnerability_lists(cluster: Cluster, folder: Path | None) -> VulnerabilityLists:
    """Load the vulnerability lists, and warn of each list that is missing or outdated."""
    lists = asyncio.run(load_newest_lists(cluster.file, cluster.design.spec.debian, folder))
    for name, reason in lists.errors.items():
        date_note = f" after {lists.dates[name]:%Y-%m-%d}" if name in lists.dates else ""
        say(f"no data on exploited vulnerabilities{date_note} ({reason}); the servers keep what they know")
    return lists


def _with_lab_reboots(cluster: Cluster) -> Cluster:
    """Return a cluster that simulates reboots in a lab.

    A lab machine powers off when it is told to reboot. The returned cluster therefore powers the machine on
    again before connecting.
    """
    lab = find_lab(cluster.file, cluster.design)
    if lab is None:
        return cluster
    initially_running_hosts = find_running_machines(lab.plan.name).keys()

    async def connect(host: str) -> Wire:
        if host in initially_running_hosts and host not in find_running_machines(lab.plan.name):
            await asyncio.to_thread(lab.power_on, host)
        return await cluster.connect(host)

    return replace(cluster, connect=connect)


async def _plan_patches(
    cluster: Cluster, patch_order: PatchOrder, options: PatchOptions, lists: VulnerabilityLists
) -> tuple[Patch, ...]:
    """Ask every host for its pending updates, and plan the steps. Raises UnreachableError, RunError, UsageError."""

    async def query_host(host: str, wire: Wire) -> PendingUpdates:
        try:
            exposure = await send_exposure(wire, lists)
            request = {"names": options.package_names, "all": options.all_updates, "back": options.rollback}
            updates = records.parse(PendingUpdates, await orders.call_patch_tool(wire, "pending", request))
        except records.MalformedError as error:
            raise HelperError(
                "its answer cannot be read; run holdfast apply to update Holdfast's program on that host"
            ) from error
        _warn_of_vulnerabilities(host, updates, exposure)
        return updates

    await _await_running_patches(cluster, patch_order.roll_back)
    say("asking the hosts about their packages")
    async with cluster.open_fleet() as fleet:
        if fleet.unreachable:
            raise UnreachableError("\n".join([*fleet.unreachable.values(), _ALL_HOSTS_NEEDED]))
        updates_by_host, failures = await run_on_hosts(fleet, query_host)
        if failures:
            raise RunError(
                "\n".join([*(f"{host}: {reason}" for host, reason in failures.items()), "nothing was changed"])
            )
        # A package name is unknown if the package is absent from every host.
        absent_by_host = [updates.absent_packages for updates in updates_by_host.values()]
        if unknown_names := sorted(set(options.package_names).intersection(*absent_by_host)):
            raise UsageError(f"no host has a package called {', '.join(unknown_names)}; nothing was changed")
        return orders.plan_patch_steps(
            cluster.design, updates_by_host, await observe(cluster.design, fleet), patch_order, cluster.connect
        )


async def _await_running_patches(cluster: Cluster, rollback: bool) -> None:
    """Wait for patch runs that are already under way. Raises RunError if one fails, unless ``rollback`` is set."""
    secret_names = cluster.vault.secret_names()

    def report_event(event: Event) -> None:
        cluster.on_event(replace(event, text=redact_secrets(event.text, secret_names)))

    # Do not take the cluster's lock here, because a scheduled patch run would wait for it.
    async with cluster.open_fleet() as fleet:
        hosts = await orders.find_patching_hosts(fleet)
        if hosts:
            say(f"patching is under way on {', '.join(hosts)}: waiting for it to finish first")
        failures = await asyncio.gather(
            *(orders.follow(fleet, host, cluster.connect, report_event) for host in hosts)
        )
    if any(failures) and not rollback:
        raise RunError(redact_secrets("\n".join(filter(None, failures)), secret_names))


def _warn_of_vulnerabilities(host: str, pending: PendingUpdates, exposure: Mapping[str, Any]) -> None:
    """Print a host's urgent vulnerabilities, and the packages that apt keeps back.

    ``exposure`` maps each source package to its vulnerabilities.
    """
    if affected_packages := [
        f"{package} ({format_list(entry['exploited'], limit=3)})"
        for package, entry in exposure.items()
        if entry["exploited"]
    ]:
        say(clean(f"{host}: known to be exploited: {', '.join(affected_packages)}"))
    if pending.held_packages:
        say(clean(f"{host}: kept back by apt, and not patched: {', '.join(pending.held_packages)}"))
