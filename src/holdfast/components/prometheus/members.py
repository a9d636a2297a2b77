"""Every host probes its own members and exports the result as metrics, so `status` has a history."""

from holdfast.components.prometheus.rules import DEFAULT_INTERVAL_S
from holdfast.model.component import Context, Drain, Neighbour
from holdfast.model.parts import Directory, File, Package, Part, running_unit
from holdfast.model.programs import LIBRARY, probing_parts
from holdfast.model.templates import program_source, render

PROGRAM = f"{LIBRARY}/prometheus-members"
TEXTFILE = "/var/lib/prometheus/node-exporter/members.prom"
SERVICE, TIMER = "prometheus-members.service", "prometheus-members.timer"


def build_probing_parts(_context: Context, neighbours: tuple[Neighbour, ...]) -> tuple[Part, ...]:
    """Return the parts that probe all members of a host: the probes, their modules, and a timer."""
    return (
        Package("python3"),
        Directory(LIBRARY),
        *probing_parts(neighbours),
        File(PROGRAM, program_source(__package__, "members"), mode=0o755),
        File(f"/etc/systemd/system/{SERVICE}", _render_unit("members.service")),
        *running_unit(TIMER, _render_unit("members.timer")),
    )


def drain_host(_context: Context) -> Drain:
    """Return the `Drain` that announces the patching of this host, so that its reboot raises no alert.

    It exports the host's metrics at once, which include the fact "being patched", and waits for the next scrape.
    """
    export_now = ("systemctl", "start", "--no-block", SERVICE)
    return Drain(export_now, export_now, settle_s=DEFAULT_INTERVAL_S)


def _render_unit(name: str) -> str:
    return render(__package__, f"{name}.j2", program=PROGRAM, textfile=TEXTFILE)
