"""The announcer's probe: whether the last attempt to direct traffic to this host, or the last dry run, has failed."""

from holdfast.core.contract.context import Context
from holdfast.core.contract.probes import Probe, host_state
from holdfast.engines.edge.announcer.build import ANNOUNCE_UNIT, DRY_RUN_UNIT, STATE_DIR
from holdfast.engines.edge.announcer.readings import read_announcer_status


def probes(_context: Context) -> tuple[Probe, ...]:
    """Return the probe that reads the results of the last announcement and the last dry run."""
    triggers = (f"{ANNOUNCE_UNIT}.path", f"{ANNOUNCE_UNIT}.timer", f"{DRY_RUN_UNIT}.timer")
    error_files = {subcommand: f"{STATE_DIR}/{subcommand}" for subcommand in ("announce", "dry-run")}
    collector = host_state(units=triggers, texts=error_files)
    units = (f"{ANNOUNCE_UNIT}.service", f"{DRY_RUN_UNIT}.service")
    return (Probe("hook", collector, read_announcer_status, units),)
