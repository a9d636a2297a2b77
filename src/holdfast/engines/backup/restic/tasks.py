"""Build the tasks that back up or restore the files of applications when an operator requests it."""

from datetime import datetime

from holdfast.config.options.storage import repositories
from holdfast.core.contract.context import Context
from holdfast.core.contract.kinds import KeptFilesTerms
from holdfast.core.contract.task import Task
from holdfast.engines.backup.restic.build import PROGRAM
from holdfast.engines.backup.restic.spec import layers_with_files
from holdfast.engines.backup.tasks import backup_task, data_task


def back_up(contexts: tuple[Context, ...], requested_at: datetime) -> tuple[Task, ...]:
    """Return a backup task for each host that has application files."""
    tasks, participating_hosts = [], {context.host.name for context in contexts}
    for context in contexts:
        if layer_names := layers_with_files(context.spec, context.host.name):
            # An application's first host backs up its shared folders. If the first host does not participate,
            # --shared makes ``context.host`` back them up instead.
            first_hosts = {context.spec.layers[name].hosts[0] for name in layer_names}
            options = () if first_hosts <= participating_hosts else ("--shared",)
            argv = (PROGRAM, "run", *options)
            destinations = " and ".join(
                repository.location for repository in repositories(context.spec, context.layer)
            )
            applications = " and ".join(layer_names)
            description = f"backup of the files of {applications} on {context.host.name} to {destinations}"
            tasks.append(backup_task(context.member, argv, description, "only new data is transferred", requested_at))
    return tuple(tasks)


def restore_files(
    context: Context, layer: str, target: str, only_missing: bool, requested_at: datetime
) -> Task | None:
    """Return the task that restores the files of the application ``layer`` on this host; None if it has none here.

    ``target`` selects the backup to restore. With ``only_missing``, existing files are left unchanged.
    """
    applications = (binding.offer.terms for binding in context.bindings_of(KeptFilesTerms))
    if not any(terms.application == layer and terms.folders for terms in applications):
        return None
    scope = "missing files" if only_missing else "all files"
    options = ("--missing",) if only_missing else ()
    argv = (PROGRAM, "restore", layer, target, *options)
    description = f"restore of {scope} of {layer} on {context.host.name}"
    explanation = "the current files are saved first: --undo restores them"
    # The health probe reports the time of the last restore under the key "restored of LAYER".
    return data_task(
        context.member, argv, description, explanation, f"restored of {layer}", requested_at, low_priority=False
    )
