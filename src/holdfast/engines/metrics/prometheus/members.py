"""Install the timer with which each host checks the health of its components, and exports the results as metrics."""

from holdfast.core.contract.context import Context, Drain, Neighbour
from holdfast.core.contract.parts import Directory, File, Package, Part, running_unit
from holdfast.core.contract.programs import LIBRARY, launcher_file, probes_file, scopes_file
from holdfast.core.contract.templates import render
from holdfast.engines.metrics.prometheus.requests import build_judging_parts
from holdfast.engines.metrics.prometheus.rules import DEFAULT_INTERVAL_S

PROGRAM = f"{LIBRARY}/prometheus-members"
TEXTFILE = "/var/lib/prometheus/node-exporter/members.prom"
SERVICE, TIMER = "prometheus-members.service", "prometheus-members.timer"


def build_probing_parts(context: Context, neighbours: tuple[Neighbour, ...]) -> tuple[Part, ...]:
    """Return the files and units that run the probes of ``neighbours``, which are the components on this host."""
    return (
        Package("python3"),
        Directory(LIBRARY),
        probes_file(neighbours),
        scopes_file(neighbours),
        launcher_file(PROGRAM, "prometheus members"),
        File(f"/etc/systemd/system/{SERVICE}", _render_unit("members.service")),
        *running_unit(TIMER, _render_unit("members.timer")),
        *build_judging_parts(context, neighbours),
    )


def drain_host(_context: Context) -> Drain:
    """Return the commands to run before and after this host is patched, so that its reboot raises no alert.

    Both commands export the host's metrics at once. One of the metrics says that the host is being patched, and
    suppresses its alerts. Patching waits for one scrape interval, so that Prometheus has read that metric.
    """
    export_now = ("systemctl", "start", "--no-block", SERVICE)
    return Drain(drain_argv=export_now, undrain_argv=export_now, settle_s=DEFAULT_INTERVAL_S)


def _render_unit(name: str) -> str:
    return render(__package__, f"{name}.j2", program=PROGRAM, textfile=TEXTFILE)
