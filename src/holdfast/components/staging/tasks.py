"""What an operator has done to a copy."""

from datetime import datetime

from holdfast.components.app.spec import AppOptions
from holdfast.components.staging.names import ROOT, Names
from holdfast.model.backup_tasks import data_task
from holdfast.model.component import Context
from holdfast.model.spec import Layer
from holdfast.model.task import Task

# Arguments: the folder of all copies, the user, and its folders. An apply leaves users and data where they are.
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


def fill(context: Context, dump: tuple[str, ...], asked: datetime) -> Task:
    """Give the copy the code and data of production. ``dump``: prints its database; empty when it has none."""
    what = f"{context.member.name} gets the live release, the files and the data of {context.layer.name}"
    why = "the database comes from the backups; the files of production are only read"
    return data_task(context.member, Names(context.layer).tool("fill", *dump), what, why, "made", asked, aside=False)


def halt(site: Layer) -> tuple[str, ...]:
    """Return the command that ends the programs of a copy, if a host has one. Its units stay, and wait."""
    names = Names(site)
    return ("sh", "-c", '[ ! -e "$0" ] || { rm "$0" && systemctl try-restart "$1"; }', names.made, names.user)


def purge(site: Layer) -> tuple[str, ...]:
    """Return the command that removes what is left of a copy on a host, when no design has it any more."""
    names = Names(site)
    return (
        "bash",
        "-c",
        _PURGE,
        "purge",
        ROOT,
        names.user,
        names.folder,
        f"/var/lib/{names.user}",
        names.setting(""),
    )


def update(site: Layer, plugins: tuple[str, ...]) -> tuple[str, ...]:
    """Return the words that update WordPress on the copy, or install some plugins; none without PHP."""
    root = AppOptions.of(site).php
    return ("php", Names(site).setting("update.php"), root, *plugins) if root else ()
