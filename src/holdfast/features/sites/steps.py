"""Put the standby site in charge, so that it takes the writes, and start its backups."""

import asyncio
import time
from collections.abc import Mapping
from dataclasses import replace

from holdfast.cli.terminal import say
from holdfast.core.apply.steps import show_and_perform
from holdfast.core.cluster import Cluster
from holdfast.core.contract.member import Member
from holdfast.core.contract.probes import Reading
from holdfast.core.errors import RunError
from holdfast.core.host_changes.transition import read_layout
from holdfast.core.status.judgement import UNREACHABLE
from holdfast.features.sites.switch import (
    build_backup_start_commands,
    find_term_keepers,
    plan_site_switch,
    start_backups,
)


def switch_site(cluster: Cluster, new_site: str, other_site_lost: bool, yes: bool) -> None:
    """Put ``new_site`` in charge. Raises RunError.

    With ``other_site_lost``, the switch does not wait for the other site's data.
    """
    file, design, started_s = cluster.file, cluster.design, time.monotonic()
    layout = read_layout(cluster.vault.path.parent)
    if layout and layout.removed_site:
        raise RunError(f"site {layout.removed_site} was removed: take it out of {file}, and run holdfast apply")
    if layout and (layout.unsettled_members or layout.outdated_hosts) and not other_site_lost:
        # In a planned switch, the new site waits for the last commits of the old site's members. The new site's
        # configuration lists those members. With an outdated list, the switch would miss a member that was added, or
        # wait forever for one that has left.
        raise RunError(
            "a change of hosts is not finished on all hosts: run holdfast apply first; nothing was changed"
        )
    # Term keepers are the members that record which site is in charge.
    readings = asyncio.run(cluster.observe(find_term_keepers(design)))
    unreachable_hosts = find_unreachable_hosts(readings)
    unreachable_names = ", ".join(sorted(unreachable_hosts))
    # The time at which each stage of the switch was reached, for the summary below.
    first_stage = f"gave up waiting for {unreachable_names}" if unreachable_hosts else "all hosts answered"
    milestones = {first_stage: time.monotonic()}
    operation = plan_site_switch(
        design, new_site, other_site_lost, readings, lambda name: milestones.setdefault(name, time.monotonic())
    )
    show_and_perform(replace(cluster, excluded_hosts=unreachable_hosts), operation, yes)
    timings = "; ".join(f"{name} after {at_s - started_s:.1f} s" for name, at_s in milestones.items())
    say(f"timings from the start of the command: {timings}")
    site_design = design.at(new_site)
    has_backups = bool(build_backup_start_commands(site_design))
    if has_backups:
        if delayed_hosts := asyncio.run(start_backups(site_design, cluster.connect, unreachable_hosts)):
            say(f"backups on {', '.join(delayed_hosts)} could not be started now, and will run on schedule")
        else:
            say(f"backups have started at {new_site}")
        say("the earliest recovery target after the switch is the end of the first backup: see holdfast backup list")


def find_unreachable_hosts(readings: Mapping[Member, Reading]) -> frozenset[str]:
    """Return the hosts that did not answer when ``readings`` were taken."""
    return frozenset(member.host for member, reading in readings.items() if reading.facts == UNREACHABLE)
