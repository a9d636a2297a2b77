"""What only these repositories can suffer: a backup that is larger than the room that is left."""

from holdfast.components.injections import HEADROOM_PERCENT, fill_disk, on_each_host
from holdfast.components.restic.build import DATABASES, PROGRAM, endpoints
from holdfast.model.component import Context
from holdfast.model.fault import Fault, Injection
from holdfast.model.storage import repositories
from holdfast.model.thresholds import BACKUPS_REFUSED_PERCENT


def faults(contexts: tuple[Context, ...]) -> tuple[Fault, ...]:
    """Return the fault of repositories that hosts of the cluster keep for databases."""
    places = {
        each.host: each.place
        for context in contexts
        for each in repositories(context.spec, context.layer)
        if each.host == context.host.name and DATABASES in endpoints(context.spec, context.layer, each.host)
    }

    def flood(host: str) -> Injection:
        # It never ends, so it never becomes a snapshot. The next prune removes what it has left.
        endless = (PROGRAM, "keep", places[host], "drill", "log", "drill", "--", "cat", "/dev/urandom")
        percent = BACKUPS_REFUSED_PERCENT - HEADROOM_PERCENT
        return fill_disk(host, percent, endless, "kept for databases", "the backup was cut off")

    fault = Fault(
        "restic-flood",
        "start a backup that is larger than the disks of its repositories",
        "everyone",
        "the backup gives up, and the database goes on",
        "a backup has filled the disks of its repositories up to their limit",
        on_each_host(places, flood),
        needs=("full_disk",),
        is_drill=True,
    )
    return (fault,) if places else ()
