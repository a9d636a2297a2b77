"""The ``site switch`` command: put the other site in charge."""

import asyncio
import time
from dataclasses import replace
from typing import Annotated

import typer

from holdfast.cli.changes import show_and_perform
from holdfast.cli.common import CLUSTER_FILE, FileOption, TimeoutOption, cluster_of, open_design
from holdfast.cli.terminal import YesOption, say
from holdfast.design.cluster_status import UNREACHABLE
from holdfast.model.errors import UsageError
from holdfast.runner import gate
from holdfast.runner.errors import RunError
from holdfast.runner.site_switch import (
    build_backup_start_commands,
    find_term_keepers,
    plan_site_switch,
    start_backups,
)
from holdfast.runner.transition import read_layout


def site_switch(
    to: Annotated[str, typer.Argument(help="The site to put in charge.")],
    lost: Annotated[str, typer.Option("--lost", help="The other site, if it is off: do not wait for its data.")] = "",
    file: FileOption = CLUSTER_FILE,
    yes: YesOption = False,
    timeout_s: TimeoutOption = gate.SITE_SWITCH_TIMEOUT_S,
) -> None:
    """Put a site in charge. Without --lost, the databases lose nothing. The way back is the same command."""
    design = open_design(file)
    site_names = [site.name for site in design.spec.sites]
    if to not in site_names:
        raise UsageError(f"{file} has no site {to}; it has {' and '.join(site_names) or 'no sites'}")
    (other,) = set(site_names) - {to}
    if lost not in ("", other):
        raise UsageError(f"--lost names the site that {to} takes over from: --lost {other}")
    cluster, started_s = cluster_of(file, design, timeout_s), time.monotonic()
    layout = read_layout(cluster.vault.path.parent)
    if layout and layout.removed_site:
        raise RunError(f"site {layout.removed_site} was removed: take it out of {file}, and finish holdfast apply")
    if layout and (layout.unsettled or layout.outdated) and not lost:
        # A site would not wait for the last commits of a member that is missing from its configuration,
        # and would wait forever for a member that has left.
        raise RunError(
            "a change of hosts is not finished on all hosts: run holdfast apply first; nothing was changed"
        )
    readings = asyncio.run(cluster.observe(find_term_keepers(design)))
    unreachable = frozenset(member.host for member, reading in readings.items() if reading.facts == UNREACHABLE)
    milestones = {
        f"gave up on {', '.join(sorted(unreachable))}" if unreachable else "all hosts answered": time.monotonic()
    }
    operation = plan_site_switch(
        design, to, bool(lost), readings, lambda name: milestones.setdefault(name, time.monotonic())
    )
    show_and_perform(replace(cluster, without=unreachable), operation, yes)
    say(
        "since the command began: "
        + "; ".join(f"{at_s - started_s:.1f} s {name}" for name, at_s in milestones.items())
    )
    if build_backup_start_commands(site := design.at(to)):
        delayed_hosts = asyncio.run(start_backups(site, cluster.connect, unreachable))
        say(
            f"backups on {', '.join(delayed_hosts)} wait for their timers"
            if delayed_hosts
            else f"backups have started at {to}"
        )
        say("the earliest recovery target after the switch is the end of the first backup: see holdfast backup list")
    say(f"{to} is in charge; {other} follows by itself as soon as it can. Next: holdfast status")
