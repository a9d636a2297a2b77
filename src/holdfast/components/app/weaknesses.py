"""Weaknesses of an application that its options show before it runs."""

from holdfast.components.app.build import account
from holdfast.components.app.spec import AppOptions
from holdfast.model.component import Context
from holdfast.model.fields import shell_sign, shown
from holdfast.model.outage import LASTING, NONE, Impact, Loss, Outage
from holdfast.model.spec import Finding, Layer, Spec
from holdfast.model.storage import BackupOptions


def weaknesses(spec: Spec, layer: Layer) -> tuple[Finding, ...]:
    """Return what a command that waits for a shell, a single host, or a single zone of them would cost."""
    files = (*_unsaved(spec, layer), *_unshared(spec, layer))
    return (*_unread(layer), *files, *_alone(spec, layer), *_moving(layer), *_unasked(spec))


def outage(context: Context, loss: Loss) -> Outage:
    """Return what the death of members costs: any one serves, but files that are not shared go with their host."""
    options = AppOptions.of(context.layer)
    if not loss.left:
        return Outage(LASTING, "no application answers")
    if len(loss.left) < len(context.peers) and len(options.shared_files(context.spec)) < len(options.files):
        return Outage(LASTING, "files that are not shared are missing", "files in no backup yet", Impact.UPLOADS)
    return NONE


def _moving(layer: Layer) -> tuple[Finding, ...]:
    """An image is fetched once for each name: by another name, another one."""
    options = AppOptions.of(layer)
    name, _, version = options.image.rpartition("/")[2].partition(":")
    if options.source or not name or "@" in name or version not in ("", "latest"):
        return ()
    what = f"{shown(options.image)} names no version: it is fetched once, and a newer one is never noticed"
    return (Finding(what, f"layers.{layer.name}.image", "give each release a version of its own"),)


def _unread(layer: Layer) -> tuple[Finding, ...]:
    sign = shell_sign(AppOptions.of(layer).command)
    if not sign:
        return ()
    what = f"no shell runs the command: the program gets {shown(sign)} as it stands there"
    return (Finding(what, f"layers.{layer.name}.command", "put the command into a script: sh start.sh"),)


def _unsaved(spec: Spec, layer: Layer) -> tuple[Finding, ...]:
    if not AppOptions.of(layer).files or spec.of_kind("backup"):
        return ()
    return (Finding("nobody saves these files", f"layers.{layer.name}.files", "add backup: {} under layers"),)


def _unshared(spec: Spec, layer: Layer) -> tuple[Finding, ...]:
    options = AppOptions.of(layer)
    folders = ", ".join(each for each in options.files if each not in (*options.local, "."))
    if not folders or len(layer.hosts) < 2 or options.image or spec.of_kind("files"):
        return ()
    what = f"what one host writes to {folders} is missing on the others"
    remedy = f"add uploads: {{kind: files}} under layers; or if that is right, local: [{folders}]"
    return (Finding(what, f"layers.{layer.name}.files", remedy),)


def _unasked(spec: Spec) -> tuple[Finding, ...]:
    """A restore test passes over the queries for databases that it does not find."""
    known = sorted(map(account, spec.of_kind("app")))
    return tuple(
        Finding(
            f"no application has a database called {shown(name)}: the restore test may never ask this",
            f"layers.{layer.name}.check",
            f"write one of {', '.join(known)}",
        )
        for layer in spec.of_kind("backup")
        for name in BackupOptions.of(layer).check
        if name not in known
    )


def _alone(spec: Spec, layer: Layer) -> tuple[Finding, ...]:
    hosts = layer.hosts
    if len(hosts) == 1:
        whose = f"application {layer.name}" if len(spec.of_kind(layer.kind)) > 1 else "the application"
        return (Finding(f"one host runs {whose}: without it nobody is served", hosts[0], "add a second host"),)
    zones = {spec.host(name).zone for name in hosts}
    if hosts and len(zones) == 1:
        what = f"all application hosts share zone {zones.pop()}: losing it stops the application"
        return (Finding(what, ", ".join(hosts), "put one of them into another zone"),)
    return ()
