"""The announcer's probe: whether traffic was directed to this host, and whether it could be."""

from holdfast.components.announcer.build import ANNOUNCE_UNIT, DRY_RUN_UNIT, STATE_DIR
from holdfast.components.announcer.readings import read_announcer_status
from holdfast.model.component import Context
from holdfast.model.probes import Probe, command

_STATUS_SCRIPT = (
    f'echo "triggers=$(systemctl is-active {ANNOUNCE_UNIT}.path {ANNOUNCE_UNIT}.timer '
    f'{DRY_RUN_UNIT}.timer | xargs)"; '
    f"for verb in announce dry-run; do [ ! -f {STATE_DIR}/$verb ] || "
    f'printf "%s=%s\\n" $verb "$(cat {STATE_DIR}/$verb)"; done'
)


def probes(_context: Context) -> tuple[Probe, ...]:
    """Return the probe that reads the results of the last announcement and the last dry run."""
    return (
        Probe(
            "hook",
            command("sh", "-c", _STATUS_SCRIPT),
            read_announcer_status,
            units=(f"{ANNOUNCE_UNIT}.service", f"{DRY_RUN_UNIT}.service"),
        ),
    )
