"""The options of a shared folder, their validation, warnings about risky choices, and the outages to expect."""

from collections.abc import Iterator

from pydantic import Field

from holdfast.common.finding import Finding
from holdfast.config.fields import Duration, duration_seconds
from holdfast.config.new_defaults import NewDefault
from holdfast.config.options.folders import SharedFolderOptions, application_uid, applications_using
from holdfast.config.spec import ApplicationOptions, Layer, Problem, Spec
from holdfast.core.contract.context import Context
from holdfast.core.contract.outage import NO_OUTAGE, UNTIL_REPAIRED, Impact, Loss, Outage

# A brick is one server's copy of the files. Writes need two of the three bricks, so only one side of a network
# partition accepts them.
BRICK_COUNT = 3
MAJORITY = 2
# The measured time from the death of a server until the others continue without it (5.2 s), rounded up.
FAILOVER_S = 6.0
# A lock may be held for ever, and must not keep security updates away, so the wait for it has a limit.
LOCK_WAIT_S = 600.0


class FolderOptions(SharedFolderOptions):
    """Options of a shared folder."""

    locking: bool = Field(
        default=True,
        description="Lets the holder of a file lock (`flock`) see what other hosts wrote. With false, each host "
        "caches files, so reading is faster, but **changes to a counter or a list in a file get lost**.",
    )
    lock_wait: Duration | None = Field(
        default=None,
        description="How long a restart by `apply` or a patch waits for a file lock that it would end. By default 10 "
        "minutes, or the longest `stop_within` of the applications' jobs.",
    )
    any_file_system: bool = Field(
        default=False,
        description="Allows hosts to store the files on a file system other than ext4, or without write barriers. "
        "**A power cut of all servers can then lose the uploads of the last 35 s.**",
    )


def lock_wait_s(spec: Spec, layer: Layer) -> float:
    """Return how long a restart waits for a file lock that it would end."""
    options = FolderOptions.of(layer)
    if not options.locking:
        return 0.0
    if options.lock_wait:
        return duration_seconds(options.lock_wait)
    job_limits_s = (ApplicationOptions.of(app).longest_job_s for app in applications_using(spec, layer))
    return max((LOCK_WAIT_S, *job_limits_s))


def check(spec: Spec, layer: Layer) -> Iterator[Problem]:
    """Yield the problems that make the folder unsafe or unusable."""
    yield from _check_hosts(spec, layer)
    yield from _check_applications(spec, layer)
    if FolderOptions.of(layer).write_behind and FolderOptions.of(layer).locking:
        message = "`write_behind` delays writes, so the next process to lock a file would not see them"
        hint = "remove it; or if no application locks files there, write `locking: false`"
        yield Problem(("layers", layer.name, "write_behind"), message, hint)


def new_defaults(_spec: Spec, layer: Layer) -> Iterator[NewDefault]:
    """Name the locks, which did not protect shared files before version 2.0."""
    if "locking" not in layer.options.model_fields_set:
        yield NewDefault(
            f"file locks work across hosts in {layer.name}",
            "reading shared files is slower; the hosts mount the folder again, one after the other",
            f"layers.{layer.name}.locking: false",
        )


def _check_hosts(spec: Spec, layer: Layer) -> Iterator[Problem]:
    message = f"the files of {layer.name} must be stored on three hosts, not {len(layer.hosts)}"
    if len(layer.hosts) > BRICK_COUNT:
        suggested_hosts = ", ".join(spec.spread_over_zones((), layer.hosts, BRICK_COUNT))
        hint = f"write `hosts: [{suggested_hosts}]`. Applications on other hosts can still use the folder"
        yield Problem(("layers", layer.name), message, hint)
    elif layer.hosts and len(layer.hosts) < BRICK_COUNT and len(spec.hosts) > 1:
        hint = "give the layer three hosts, because two have no quorum when they lose contact"
        yield Problem(("layers", layer.name), message, hint)


def _check_applications(spec: Spec, layer: Layer) -> Iterator[Problem]:
    apps = applications_using(spec, layer)
    if layer.hosts and not apps:
        hint = "list a folder under an application's `files`, as in `files: [uploads]`, and not under `local`"
        yield Problem(("layers", layer.name), f"no application uses the folder {layer.name}", hint, on_key=True)
    for app in apps:
        for other_app in spec.of_kind(app.kind):
            if other_app != app and application_uid(other_app) == application_uid(app):
                message = f"the system users of {other_app.name} and {app.name} would have the same UID"
                hint = "the UID is derived from the name: rename the new application"
                yield Problem(("layers", app.name), message, hint, on_key=True)


def weaknesses(spec: Spec, layer: Layer) -> Iterator[Finding]:
    """Report a zone that holds a majority of the bricks."""
    if majority_zone := spec.majority_zone(layer.hosts):
        zone, zone_hosts = majority_zone
        host_names = ", ".join(zone_hosts)
        message = (
            f"{host_names} share zone {zone}: if that zone fails, no file of {layer.name} can be read or written"
        )
        yield Finding(message, host_names, "keep the files in three zones")


def outage(context: Context, loss: Loss) -> Outage:
    """Return the outage that a loss of members causes."""
    surviving_hosts = loss.surviving_hosts & set(context.layer.hosts)
    if 2 * len(surviving_hosts) <= len(context.layer.hosts):
        return Outage(UNTIL_REPAIRED, "uploaded files can neither be read nor written", impact=Impact.UPLOADS)
    if len(surviving_hosts) < len(context.layer.hosts):
        return Outage(FAILOVER_S, "access to shared files pauses", impact=Impact.UPLOADS)
    return NO_OUTAGE
