"""What a shared folder needs, and what its shape would cost."""

from collections.abc import Iterator

from pydantic import Field

from holdfast.model.component import Context
from holdfast.model.folders import SharedFolderOptions, owner, users
from holdfast.model.note import Note, Topic
from holdfast.model.outage import LASTING, NONE, Impact, Loss, Outage
from holdfast.model.spec import Finding, Layer, Problem, Spec

# Two of three decide: so neither side of a split takes what the other one refuses.
COPIES = 3
MAJORITY = 2
# Silence of a dead server until the others go on without it: measured 5.2 s.
SILENCE_S = 6.0


class FolderOptions(SharedFolderOptions):
    """Options of a shared folder."""

    locking: bool = Field(
        default=False,
        description="For applications that change a file in place under `flock`, such as a counter or a JSON list. "
        "It switches the caches of each host off, so reading is slower. Without it, such changes get lost.",
    )


def check(spec: Spec, layer: Layer) -> tuple[Problem, ...]:
    """Return what keeps the folder from being kept safely, or from being used."""
    return (*_hosts(spec, layer), *_users(spec, layer), *_write_behind(layer))


def _write_behind(layer: Layer) -> Iterator[Problem]:
    options, path = FolderOptions.of(layer), ("layers", layer.name, "write_behind")
    if options.write_behind and options.locking:
        yield Problem(path, "the next holder of a lock would miss delayed writes", "leave it or locking out")


def _hosts(spec: Spec, layer: Layer) -> Iterator[Problem]:
    message = f"three hosts keep the files of {layer.name}, and it has {len(layer.hosts)}"
    if len(layer.hosts) > COPIES:
        three = ", ".join(spec.spread((), layer.hosts, COPIES))
        hint = f"name three: hosts: [{three}]. Applications on all others use it, too"
        yield Problem(("layers", layer.name), message, hint)
    elif layer.hosts and len(layer.hosts) < COPIES and len(spec.hosts) > 1:
        yield Problem(("layers", layer.name), message, "two alone could not tell which of them is cut off")


def _users(spec: Spec, layer: Layer) -> Iterator[Problem]:
    sites = users(spec, layer)
    if layer.hosts and not sites:
        hint = "name a folder under `files` of one, and not under `local`: files: [uploads]"
        yield Problem(("layers", layer.name), f"no application uses the folder {layer.name}", hint, on_key=True)
    for site in sites:
        for other in spec.of_kind(site.kind):
            if other != site and owner(other) == owner(site):
                message = f"the system users of {other.name} and {site.name} would have the same number"
                hint = "it follows from the name: give the new one another"
                yield Problem(("layers", site.name), message, hint, on_key=True)


def weaknesses(spec: Spec, layer: Layer) -> Iterator[Finding]:
    """Name a zone that takes the majority with it."""
    if crowded := spec.majority_zone(layer.hosts):
        zone, where = crowded[0], ", ".join(crowded[1])
        what = f"{where} share zone {zone}: without it no file of {layer.name} can be read or written"
        yield Finding(what, where, "keep the files in three zones")


def outage(context: Context, loss: Loss) -> Outage:
    """Return what the death of members costs."""
    left = loss.left & set(context.layer.hosts)
    if 2 * len(left) <= len(context.layer.hosts):
        return Outage(LASTING, "uploaded files can neither be read nor written", impact=Impact.UPLOADS)
    return (
        Outage(SILENCE_S, "access to shared files pauses", impact=Impact.UPLOADS)
        if len(left) < len(context.layer.hosts)
        else NONE
    )


def notes(spec: Spec, layer: Layer) -> Iterator[Note]:
    """Yield for the design document why there are three copies, and what their backup depends on."""
    copied = (
        f"GlusterFS keeps the folder {layer.name} on {COPIES} servers and needs {MAJORITY} of them. Unlike one file "
        "server, it survives a failure; unlike object storage, it needs no change to the application."
    )
    alone = f"GlusterFS keeps the folder {layer.name} on one server. Servers that are added later get a copy."
    yield Note(Topic.ARCHITECTURE, copied if layer.hosts[1:] else alone)
    if spec.of_kind("backup") and spec.hosts[1:]:
        yield Note(Topic.BACKUPS, "Shared folders are not backed up while the application's first server is down.")
