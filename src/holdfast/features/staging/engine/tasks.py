"""The tasks and commands by which an operator manages a staging copy."""

from datetime import datetime

from holdfast.config.spec import Layer
from holdfast.core.contract.context import Context
from holdfast.core.contract.task import Task
from holdfast.engines.app.spec import AppOptions
from holdfast.engines.backup.tasks import data_task
from holdfast.features.staging.engine.names import ROOT, StagingNames

# This script deletes a copy's user and data, which `holdfast apply` leaves behind when the copy is removed.
# Arguments: the folder of all copies, the user, and the user's folders.
_PURGE = """set -e
root=$1 user=$2
shift 2
if getent passwd "$user" > /dev/null; then
    setpriv --reuid="$user" --regid="$user" --clear-groups sh -c 'kill -KILL -1' 2> /dev/null || true
    userdel --force "$user"
fi
rm -rf --one-file-system -- "$@" /etc/systemd/system/"$user"{,-worker-database}.service.d
rmdir "$root" 2> /dev/null || true
"""


def fill_task(context: Context, dump: tuple[str, ...], requested_at: datetime) -> Task:
    """Return the task that copies production's code and data.

    ``dump`` is the command that prints the database dump, or () if there is no database.
    """
    description = f"{context.member.name} gets the live release, the files and the data of {context.layer.name}"
    reason = "production's files are read but not changed"
    if dump:
        reason = f"the database comes from the backups; {reason}"
    argv = StagingNames(context.layer).tool_command("fill", *dump)
    return data_task(
        context.member, argv, description, reason, fact="made", requested_at=requested_at, low_priority=False
    )


def halt_command(production: Layer) -> tuple[str, ...]:
    """Return the command that stops a copy's programs, if the host has a copy.

    The command marks the copy as empty and restarts its unit, which then waits until the copy is filled again.
    """
    names = StagingNames(production)
    script = '[ ! -e "$0" ] || { rm "$0" && systemctl try-restart "$1"; }'
    # The copy's unit has the same name as its user.
    return ("sh", "-c", script, names.created_file, names.user)


def purge_command(production: Layer) -> tuple[str, ...]:
    """Return the command that removes a copy's user and data from a host, after the copy's units were removed."""
    names = StagingNames(production)
    folders = (names.folder, f"/var/lib/{names.user}", names.config_path(""))
    return ("bash", "-c", _PURGE, "purge", ROOT, names.user, *folders)


def update_command(production: Layer, plugins: tuple[str, ...]) -> tuple[str, ...]:
    """Return the command that updates the copy's WordPress or installs ``plugins``.

    Returns () if the application is not a PHP site.
    """
    document_root = AppOptions.of(production).php
    if not document_root:
        return ()
    return ("php", StagingNames(production).config_path("update.php"), document_root, *plugins)
