"""The announcer's probe: whether traffic was directed to this host, and whether it could be."""

from holdfast.components.announcer.build import ANNOUNCE, DRY_RUN, STATE
from holdfast.components.announcer.readings import read_hook
from holdfast.model.component import Context
from holdfast.model.probes import Probe

_STATUS_SCRIPT = (
    f'echo "triggers=$(systemctl is-active {ANNOUNCE}.path {ANNOUNCE}.timer {DRY_RUN}.timer | xargs)"; '
    f'for verb in announce dry-run; do [ ! -f {STATE}/$verb ] || printf "%s=%s\\n" $verb "$(cat {STATE}/$verb)"; done'
)


def probes(_context: Context) -> tuple[Probe, ...]:
    """Return the probe that reads the results of the last announcement and the last dry run."""
    return (
        Probe("hook", ("sh", "-c", _STATUS_SCRIPT), read_hook, units=(f"{ANNOUNCE}.service", f"{DRY_RUN}.service")),
    )
