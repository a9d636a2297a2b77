"""What a shared folder needs, and what its shape would cost."""

from collections.abc import Iterator

from holdfast.model.component import Context
from holdfast.model.folders import owner, users
from holdfast.model.note import Note, Topic
from holdfast.model.outage import LASTING, NONE, Impact, Loss, Outage
from holdfast.model.spec import Finding, Layer, Options, Problem, Spec

# Two of three decide: so neither side of a split takes what the other one refuses.
COPIES = 3
MAJORITY = 2
# Silence of a dead server until the others go on without it: measured 5.2 s.
SILENCE_S = 6.0


class FolderOptions(Options):
    """A shared folder has no options."""


def check(spec: Spec, layer: Layer) -> tuple[Problem, ...]:
    """Return what keeps the folder from being kept safely, or from being used."""
    return (*_hosts(spec, layer), *_users(spec, layer))


def _hosts(spec: Spec, layer: Layer) -> Iterator[Problem]:
    if len(layer.hosts) > COPIES:
        message = f"three hosts keep the files of {layer.name}, and it has {len(layer.hosts)}"
        hint = f"name three: hosts: [{', '.join(_apart(spec, layer))}]. Applications on all others use it, too"
        yield Problem(("layers", layer.name), message, hint)
    elif layer.hosts and len(layer.hosts) < COPIES and not (spec.sites and len(spec.hosts) == 1):
        message = f"three hosts keep the files of {layer.name}, and it has {len(layer.hosts)}"
        yield Problem(("layers", layer.name), message, "two alone could not tell which of them is cut off")


def _users(spec: Spec, layer: Layer) -> Iterator[Problem]:
    sites = users(spec, layer)
    if layer.hosts and not sites:
        hint = f"name it in one: files: [{layer.name}]"
        yield Problem(("layers", layer.name), f"no application uses the folder {layer.name}", hint, on_key=True)
    for site in sites:
        for other in spec.of_kind(site.kind):
            if other != site and owner(other) == owner(site):
                message = f"the system users of {other.name} and {site.name} would have the same number"
                hint = "it follows from the name: give the new one another"
                yield Problem(("layers", site.name), message, hint, on_key=True)


def _apart(spec: Spec, layer: Layer) -> tuple[str, ...]:
    """Return three hosts of a layer, in as many zones as possible."""
    chosen: list[str] = []
    while len(chosen) < COPIES:
        used = {spec.host(name).zone for name in chosen}
        others = (name for name in layer.hosts if name not in chosen)
        chosen.append(min(others, key=lambda name: (spec.host(name).zone in used, name)))
    return tuple(sorted(chosen))


def weaknesses(spec: Spec, layer: Layer) -> tuple[Finding, ...]:
    """Return what the loss of a zone would cost."""
    zones = [spec.host(name).zone for name in layer.hosts]
    shared = next((zone for zone in zones if zones.count(zone) >= MAJORITY), "")
    if not shared:
        return ()
    where = ", ".join(name for name in layer.hosts if spec.host(name).zone == shared)
    what = f"{where} share zone {shared}: without it no file of {layer.name} can be read or written"
    return (Finding(what, where, "keep the files in three zones"),)


def outage(context: Context, loss: Loss) -> Outage:
    """Return what the death of members costs."""
    left = loss.left & set(context.layer.hosts)
    if 2 * len(left) <= len(context.layer.hosts):
        return Outage(LASTING, "uploaded files can neither be read nor written", impact=Impact.UPLOADS)
    return Outage(SILENCE_S, "uploads wait", impact=Impact.UPLOADS) if len(left) < len(context.layer.hosts) else NONE


def notes(spec: Spec, layer: Layer) -> Iterator[Note]:
    """Yield for the design document why there are three copies, and what their backup depends on."""
    yield Note(
        Topic.ARCHITECTURE,
        f"GlusterFS keeps the folder {layer.name} on {COPIES} servers and needs {MAJORITY} of them. Unlike one file "
        "server, it survives a failure; unlike object storage, it needs no change to the application.",
    )
    if spec.of_kind("backup"):
        yield Note(Topic.BACKUPS, "Shared folders are not backed up while the application's first server is down.")
