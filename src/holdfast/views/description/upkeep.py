"""What has to be done to a cluster, and when; and what to do when something is wrong. Only what it has is named."""

from collections.abc import Iterator

from holdfast.design.design import Design
from holdfast.model.storage import BackupOptions

BY_ITSELF, YOU = "by itself", "you"


def calendar(design: Design) -> Iterator[tuple[str, str, str]]:
    """Yield when something is done, what, and by whom."""
    spec = design.spec
    tried = any(engine.recovery for engine in design.components.values())
    for layer in spec.of_kind("backup"):
        if isinstance(layer.options, BackupOptions):
            yield f"every day at {layer.options.schedule} UTC", "a backup", BY_ITSELF
            if tried:
                yield "every week", "a backup is restored beside the database, and read", BY_ITSELF
    yield "every two months", "new certificates", BY_ITSELF
    yield "every week", "look whether all is well: holdfast status, or the page of holdfast console", YOU
    if spec.patch_every:
        yield f"{spec.patch_every} UTC", "security updates, one server after the other", BY_ITSELF
    else:
        yield "every week", "security updates, one server after the other: holdfast patch", YOU
    yield "every three months", "break it on purpose, in a lab or at a quiet hour: holdfast prove", YOU
    if spec.of_kind("database"):
        yield "every year", "compare disks and visitors with what was planned", YOU


def symptoms(design: Design) -> Iterator[tuple[str, str]]:
    """Yield what somebody sees, and what to do."""
    has = {layer.kind for layer in design.spec.layers.values()}
    first = design.spec.hosts[0].name
    if "logs" in has:
        yield "It was away, and nobody knows why", "holdfast diagnose"
    yield "Pages do not come, or orders fail", "holdfast status names what is wrong, and what helps"
    if "logs" in has:
        yield "The application shows errors", "holdfast logs --level error --since 1h"
    yield "A server does not come back", f"holdfast replace {first}"
    if design.spec.sources:
        yield "The newest version of the application is broken", "holdfast release rollback"
    if "backup" in has and any(engine.recovery for engine in design.components.values()):
        yield "Somebody dropped a table", "holdfast restore --before-drop --table NAME; newer data of others stay"
        yield "Somebody deleted other data", "holdfast restore --to MOMENT --beside opens a copy from before"
        hosts = " ".join(host.name for host in design.spec.hosts)
        yield "All servers are lost", f"holdfast join, then holdfast replace {hosts}"
    yield "Somebody changed a server by hand", "holdfast diff shows it, holdfast apply mends it"
    yield "Your own computer is lost", "holdfast join, on another one, with the recovery key"
