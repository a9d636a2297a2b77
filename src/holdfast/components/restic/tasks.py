"""An operator's tasks: a backup of files, and a restore."""

from datetime import datetime

from holdfast.components.restic.build import PROGRAM
from holdfast.components.restic.spec import owners
from holdfast.model.backup_tasks import backup_task, data_task
from holdfast.model.component import Context
from holdfast.model.storage import repositories
from holdfast.model.task import Task
from holdfast.model.terms import KeptFilesTerms


def back_up(contexts: tuple[Context, ...], asked: datetime) -> tuple[Task, ...]:
    """Save the files of applications now, on every host that has some."""
    tasks, asked_hosts = [], {context.host.name for context in contexts}
    for context in contexts:
        if names := owners(context.spec, context.host.name):
            # The first host of an application backs up its shared folders, unless it is left out.
            first = {context.spec.layers[name].hosts[0] for name in names}
            argv = (PROGRAM, "run", *(("--shared",) if first - asked_hosts else ()))
            places = " and ".join(each.place for each in repositories(context.spec, context.layer))
            what = f"backup of the files of {' and '.join(names)} on {context.host.name} to {places}"
            tasks.append(backup_task(context.member, argv, what, "only what is new travels", asked))
    return tuple(tasks)


def restore_files(context: Context, layer: str, wanted: str, missing: bool, asked: datetime) -> Task | None:
    """Bring the files back that an application had on this host at a moment; None when it has none here."""
    kept = (each.offer.terms for each in context.bound(KeptFilesTerms))
    if not any(each.application == layer and each.folders for each in kept):
        return None
    which = "files that are missing come" if missing else "all files go"
    argv = (PROGRAM, "restore", layer, wanted, *(("--missing",) if missing else ()))
    what = f"{which} back to those that {layer} had on {context.host.name}"
    why = "what is there now is saved first: --undo returns to it"
    return data_task(context.member, argv, what, why, f"restored of {layer}", asked, aside=False)
