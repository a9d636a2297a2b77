"""An operator's tasks: a backup of files, and a restore."""

from datetime import datetime

from holdfast.components.restic.build import PROGRAM
from holdfast.components.restic.spec import owners
from holdfast.model.backup_tasks import backup_task, data_task
from holdfast.model.component import Context
from holdfast.model.storage import repositories
from holdfast.model.task import Task


def back_up(contexts: tuple[Context, ...], asked: datetime) -> tuple[Task, ...]:
    """Save the files of applications now, on every host that has some."""
    tasks = []
    for context in contexts:
        if names := owners(context.spec, context.host.name):
            places = " and ".join(each.place for each in repositories(context.spec, context.layer))
            what = f"backup of the files of {' and '.join(names)} on {context.host.name} to {places}"
            tasks.append(backup_task(context.member, (PROGRAM, "run"), what, "only what is new travels", asked))
    return tuple(tasks)


def restore_files(context: Context, layer: str, wanted: str, missing: bool, asked: datetime) -> Task | None:
    """Bring the files back that an application had on this host at a moment; None when it has none here."""
    if layer not in owners(context.spec, context.host.name):
        return None
    which = "files that are missing come" if missing else "all files go"
    argv = (PROGRAM, "restore", layer, wanted, *(("--missing",) if missing else ()))
    what = f"{which} back to those that {layer} had on {context.host.name}"
    why = "what is there now is saved first: --undo returns to it"
    return data_task(context.member, argv, what, why, f"restored of {layer}", asked, aside=False)
