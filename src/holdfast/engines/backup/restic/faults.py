"""The fault that drills inject into restic's repositories: a backup that is larger than the free space."""

from holdfast.config.options.storage import repositories
from holdfast.core.contract.context import Context
from holdfast.core.contract.hooks.faults import Fault, Injection
from holdfast.core.contract.thresholds import BACKUPS_REFUSED_PERCENT
from holdfast.engines.backup.restic.build import PROGRAM, endpoints
from holdfast.engines.fault_injections import HEADROOM_PERCENT, fill_disk, on_each_host


def faults(contexts: tuple[Context, ...]) -> tuple[Fault, ...]:
    """Return the fault for database repositories on the cluster's own hosts, if there are any."""
    # For each host, the arguments that select its first repository of database backups. The slice skips endpoint 0,
    # which is for backups of files, and is empty if the host stores no database backups.
    repository_by_host = {
        repository.host: (f"--layer={endpoint.layer}", repository.location)
        for context in contexts
        for repository in repositories(context.spec, context.layer)
        if repository.host == context.host.name
        for endpoint in endpoints(context.spec, context.layer, repository.host)[1:2]
    }

    def flood(host: str) -> Injection:
        # This backup never ends, so it never becomes a snapshot. The next prune removes its data.
        database_name, backup_kind, backup_name = "drill", "log", "drill"
        upload = (PROGRAM, "keep", *repository_by_host[host], database_name, backup_kind, backup_name)
        endless_backup = (*upload, "--", "cat", "/dev/urandom")
        # Fill the disk to just below the level at which backups are refused. The endless backup then exceeds it.
        percent = BACKUPS_REFUSED_PERCENT - HEADROOM_PERCENT
        return fill_disk(
            host, percent, endless_backup, marker="kept for databases", description="the backup was cut off"
        )

    fault = Fault(
        name="restic-flood",
        title="start a backup that is larger than the disks of its repositories",
        target="everyone",
        promise="the backup is aborted, and the database keeps running",
        diagnosis="a backup has filled the disks of its repositories up to their limit",
        injections=on_each_host(repository_by_host, flood),
        needs=("full_disk",),
        is_drill=True,
    )
    return (fault,) if repository_by_host else ()
