"""The probe of file backups and of repository verification."""

from functools import partial

from holdfast.components.restic.build import MAINTENANCE_UNIT, STATE_UNIT
from holdfast.components.restic.readings import read_files
from holdfast.components.restic.spec import layers_with_files, state_storages
from holdfast.model.backup import STATE_FOLDER
from holdfast.model.component import Context
from holdfast.model.probes import Probe, command

# Prints the state files as one JSON object. $0 is the folder of the cluster's state.
SCRIPT = """cd /var/lib/restic || exit 1
printf '{"now": %s, "note": ' "$(date +%s)"; cat note.json 2>/dev/null | grep . || echo '{}'
printf ', "damaged": %s' "$(find damaged -type f 2>/dev/null | wc -l)"
printf ', "checks": '; cat checks.json 2>/dev/null | grep . || echo '{}'
printf ', "changed": %s' "$(test -e "$0/current" && stat -c %Y "$0" || echo 0)"
printf ', "sent": '; cat state.json 2>/dev/null | grep . || echo '{}'
echo '}'"""


def probes(context: Context) -> tuple[Probe, ...]:
    """Return the probe that reads the state files of backups, verifications and uploads of the cluster's state."""
    storages = state_storages(context)
    parser = partial(
        read_files, has_files=bool(layers_with_files(context.spec, context.host.name)), storages=storages
    )
    return (
        Probe(
            "files",
            command("sh", "-c", SCRIPT, STATE_FOLDER),
            parser,
            units=(MAINTENANCE_UNIT, *((STATE_UNIT,) if storages else ())),
        ),
    )
