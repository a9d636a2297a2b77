"""Install the patch program, its settings and its units on a host."""

import json
from collections.abc import Iterator
from functools import partial
from typing import Any

from holdfast.config.new_defaults import NewDefault
from holdfast.config.spec import Host, Layer, Spec
from holdfast.core.contract.context import Context, Declaration, Need, Neighbour, Peer
from holdfast.core.contract.kinds import DcsTerms
from holdfast.core.contract.parts import (
    Directory,
    File,
    Link,
    Package,
    Part,
    User,
    escape_marks,
    running_unit,
    value_mark,
)
from holdfast.core.contract.probes import PROBES_FILE
from holdfast.core.contract.programs import launcher_file, probes_file
from holdfast.core.contract.templates import render
from holdfast.features.patch.types import PROGRAM

PORT = 7907
# The name of the CA and of the certificates with which the patchers of different hosts authenticate each other.
PURPOSE = "patch"
SETTINGS_FOLDER, STATE_FOLDER, UNIT_FOLDER = "/etc/holdfast/patch", "/var/lib/holdfast/patch", "/etc/systemd/system"
USER = "holdfast-patch"
SERVICE, RELEASE_CHECK = "holdfast-patch.service", "holdfast-release-check.service"
TIMER = "holdfast-patch.timer"


def declare(spec: Spec, _layer: Layer, _host: Host) -> Declaration:
    """Declare the port for queries between hosts, and the need for a dcs if patching is scheduled.

    The dcs (distributed configuration store) holds the lock that lets only one host patch at a time. This host needs
    no network access to the dcs, because the hosts that run it take and release the lock on behalf of the others.
    """
    needs = (Need("dcs", starts_first=False, connects=False),) if spec.patch_every else ()
    return Declaration(needs=needs, peers=(Peer(PORT, "whether a host may be patched"),), identities=(PURPOSE,))


def new_defaults(spec: Spec, _layer: Layer) -> Iterator[NewDefault]:
    """Name the schedule, if the file leaves it to the default."""
    if "patch.every" in spec.implied:
        effect = "one host after the other hands over its work, is updated, and reboots if it must"
        if len(spec.hosts) == 1:
            effect = "the site is down while an update restarts a service or reboots the only server"
        yield NewDefault(f"security updates are installed every {spec.patch_every} UTC", effect, "patch.every: never")


def build(context: Context) -> tuple[Part, ...]:
    """Return the parts of one host. Between patches, only the periodic check for updates runs."""
    runs_dcs = any(binding.host == context.host for binding in context.bindings_of(DcsTerms))
    return (
        Package("python3"),
        User(USER),
        Directory(STATE_FOLDER, mode=0o700),
        launcher_file(PROGRAM, "patcher"),
        *_build_certificates(context.host.name, PURPOSE, USER),
        *(_build_certificates(context.host.name, "dcs", "root") if runs_dcs else ()),
        *_build_units(context),
    )


def _build_certificates(host: str, purpose: str, owner: str) -> Iterator[Part]:
    yield File(f"{SETTINGS_FOLDER}/{purpose}/ca.crt", value_mark(f"pki/ca/{purpose}.crt"))
    yield File(f"{SETTINGS_FOLDER}/{purpose}/host.crt", value_mark(f"pki/{purpose}/{host}.crt"))
    yield File.private(f"{SETTINGS_FOLDER}/{purpose}/host.key", value_mark(f"pki/{purpose}/{host}.key"), owner)


def _build_units(context: Context) -> Iterator[Part]:
    render_unit = partial(render, __package__, user=USER, program=PROGRAM, state=STATE_FOLDER, port=PORT)
    for name in ("patch.service", "patch@.service", "patch-answers@.service", "patch-peers@.service"):
        yield File(f"{UNIT_FOLDER}/holdfast-{name}", render_unit(f"{name}.j2"))
    # `SERVICE` is enabled by a link and not by a `Unit` part, because it runs only while there is a patch request.
    yield Link(f"{UNIT_FOLDER}/multi-user.target.wants/{SERVICE}", f"{UNIT_FOLDER}/{SERVICE}")
    for name in ("patch-answers.socket", "patch-peers.socket", "patch-look.timer"):
        yield from running_unit(f"holdfast-{name}", render_unit(f"{name}.j2", address=context.host.address))
    if schedule := context.spec.patch_every:
        yield from running_unit(TIMER, render_unit("patch.timer.j2", every=schedule))


def build_host_settings(context: Context, neighbours: tuple[Neighbour, ...]) -> tuple[Part, ...]:
    """Return the files with the program's settings and probes. ``neighbours`` are the components on this host.

    `PatcherSettings` in `service/state.py` documents the settings.
    """
    dcs = context.bindings_of(DcsTerms)
    settings = {
        "host": context.host.name,
        "addresses": {host.name: host.address for host in context.peers},
        "port": PORT,
        "ssh_port": context.spec.ssh.port,
        "probes": PROBES_FILE,
        "dcs": {binding.host.name: f"{binding.host.address}:{binding.offer.port}" for binding in dcs},
        "gateway": dcs[0].offer.terms.gateway if dcs else "",
        "key": f"/holdfast-patch/{context.spec.name}",
        "members": [_member_record(neighbour) for neighbour in neighbours if neighbour.member != context.member],
    }
    return (
        probes_file(neighbours),
        *_build_release_check(context, neighbours),
        File(f"{SETTINGS_FOLDER}/facts.json", escape_marks(json.dumps(settings, indent=1) + "\n")),
    )


def _build_release_check(context: Context, neighbours: tuple[Neighbour, ...]) -> Iterator[Part]:
    """Yield the unit that checks at boot whether this host has missed a release of an application.

    The unit is left out if the host has no application with releases, or if there is no other host to compare with.
    """
    released_apps = (neighbour for neighbour in neighbours if neighbour.application in context.spec.sources)
    services = [service for neighbour in released_apps for service in neighbour.services]
    if services and len(context.peers) > 1:
        text = render(__package__, "release-check.service.j2", program=PROGRAM, services=services)
        yield File(f"{UNIT_FOLDER}/{RELEASE_CHECK}", text)
        yield Link(f"{UNIT_FOLDER}/multi-user.target.wants/{RELEASE_CHECK}", f"{UNIT_FOLDER}/{RELEASE_CHECK}")


def _member_record(neighbour: Neighbour) -> dict[str, Any]:
    """Return a `LocalMember` (`service/state.py`) as JSON data, without its empty fields."""
    record: dict[str, Any] = {
        "name": neighbour.member.component,
        "vital": neighbour.vital,
        "application": neighbour.application,
        "services": neighbour.services,
        "roles": neighbour.roles,
        "standby_roles": neighbour.standby_roles,
        "guard_unit": neighbour.guard_unit,
    }
    if once := neighbour.migration:
        record["migration"] = {
            "package": once.package,
            "argv": once.argv,
            "timeout_s": once.timeout_s,
            "pending_file": once.pending_file,
        }
    if task := neighbour.switchover:
        record["switchover"] = {"argv": task.argv, "what": task.description, "timeout_s": task.timeout_s}
    if drain := neighbour.drain_host:
        times = {"settle_s": drain.settle_s, "waits_s": drain.waits_s}
        record["drain"] = {"out": drain.drain_argv, "back": drain.undrain_argv, **times}
    return {key: field_value for key, field_value in record.items() if field_value}
