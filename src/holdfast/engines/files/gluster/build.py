"""The packages, files and units (*parts*) of the shared folder on one host: the mount, and the brick if it has one.

A brick is one server's copy of all files. The bricks together form the volume, which every host mounts.
"""

import json
from collections.abc import Iterator
from dataclasses import replace
from functools import partial
from uuid import NAMESPACE_DNS, uuid5

from holdfast.config.options.folders import (
    MOUNT_ROOT,
    application_uid,
    applications_using,
    first_container_id,
    mount_point,
    shared_folder_paths,
)
from holdfast.config.options.volumes import is_volume
from holdfast.config.spec import Host, Layer, Spec
from holdfast.core.contract.context import Context, Declaration, Offer, Peer
from holdfast.core.contract.hooks.survivor import Survival
from holdfast.core.contract.kinds import SharedFolderTerms
from holdfast.core.contract.parts import (
    Directory,
    Effect,
    File,
    Link,
    Package,
    Part,
    Step,
    Unit,
    running_unit,
    systemd_drop_in,
    value_mark,
)
from holdfast.core.contract.programs import LIBRARY, launcher_file
from holdfast.core.contract.templates import render
from holdfast.core.contract.thresholds import UPLOADS_REFUSED_PERCENT
from holdfast.engines.files.gluster.spec import FolderOptions

# The ports of glusterd, the brick process and `service/witness.py`. The brick's port is chosen to lie below the
# kernel's range of ephemeral ports.
PORT, BRICK_PORT, WITNESS_PORT = 24007, 24010, 24011
SERVER_UNIT, MOUNT_UNIT = "glusterd.service", "holdfast-files.service"
RELAY_NAME, SOCKET = "holdfast-files-relay", "/run/holdfast-files.socket"
UPKEEP_NAME, SCRUB_UNIT = "holdfast-files-upkeep", "holdfast-files-scrub.service"
FENCE_UNIT = "holdfast-files-fence.service"
WITNESS_NAME, WITNESS_TLS = "holdfast-files-witness", "/etc/glusterfs/tls"
UNIT_FOLDER = "/etc/systemd/system"
SETTINGS_FILE = "/etc/glusterfs/holdfast.json"
PROGRAM, IS_DUE_SCRIPT = f"{LIBRARY}/gluster-tool", f"{LIBRARY}/gluster-is-due"
BRICK_PROGRAM = f"{LIBRARY}/gluster-brick"
# The folder of the bricks, on the server's own disk.
BRICKS = "/var/lib/files"
VOLUMES, RUN_FOLDER = "/var/lib/glusterd/vols", "/run/gluster"
# GlusterFS runs these hooks on every server: "pre" before an operation on the volume, "post" a few seconds after.
HOOKS = "/var/lib/glusterd/hooks/1"
# Each certificate purpose has its own CA. This is the purpose of GlusterFS's certificates.
CERTIFICATE_PURPOSE = SharedFolderTerms.kind
STEP_TIMEOUT_S = 240.0

OPTIONS = {
    # Any valid certificate is accepted, because the shared files have a CA of their own.
    "auth.ssl-allow": "*",
    "client.ssl": "on",
    "server.ssl": "on",
    # A change fails unless at least two of the three bricks have stored it.
    "cluster.quorum-type": "auto",
    # A power cut of all servers can interrupt a rename. Without this option, access to the renamed file fails until
    # it is repaired by hand.
    "cluster.favorite-child-policy": "majority",
    # The interval between rounds of self-heal; the default is ten minutes.
    "cluster.heal-timeout": "10",
    # Heal several files at once, because healing a small file is mostly waiting for round trips and disks.
    "cluster.shd-max-threads": "4",
    # Self-heal requests have the lowest priority, which by default gets one thread. While such a request waits for
    # that thread, the other threads spin.
    "performance.least-prio-threads": "16",
    # All clients wait this long for a silent server; the default is 42 s.
    "network.ping-timeout": "3",
    # With write-behind only close() reports a failed write, and PHP ignores the result of close().
    "performance.write-behind": "off",
    # Servers notify clients of changes, so a file that was read before is opened without a round trip.
    "features.cache-invalidation": "on",
    "features.cache-invalidation-timeout": "600",
    "performance.cache-invalidation": "on",
    "performance.stat-prefetch": "on",
    "performance.md-cache-timeout": "60",
    # A brick refuses writes when less than this percentage of its disk is free.
    "storage.reserve": str(100 - UPLOADS_REFUSED_PERCENT),
    # At the default level a brick logs 7 kB for every file name that is too long, and could fill the disk.
    # Clients still log their errors to the journal.
    "diagnostics.brick-log-level": "CRITICAL",
    # The locks of a dead host are released after 6 s; the default is 40 s.
    "server.keepalive-time": "3",
    "server.keepalive-interval": "1",
    "server.keepalive-count": "3",
    "server.tcp-user-timeout": "5",
    # By default a client that returns opens its files again without their locks, and its holders go on writing.
    "client.strict-locks": "on",
    # An idle client notices a dead server too. Otherwise its next access, such as the start of an application that
    # takes over from that server, would wait for `network.ping-timeout`.
    "client.keepalive-time": "3",
    "client.keepalive-interval": "1",
    "client.keepalive-count": "3",
}
WRITE_BEHIND = {
    "performance.write-behind": "on",
    # close() waits for the servers, and reports their errors.
    "performance.flush-behind": "off",
    # Send only full blocks, because every write waits for three disks, whatever its size.
    "performance.write-behind-trickling-writes": "off",
    "performance.aggregate-size": "1MB",
    "performance.write-behind-window-size": "4MB",
}
# Turn off the bricks' permission checks. A brick sees only a request's UID, so it would refuse a container's root
# user, who is unprivileged on the host. This is safe, because each client's kernel checks all permissions anyway
# (default_permissions), and takes user namespaces into account.
CONTAINER_OPTIONS = {"features.acl": "off"}
# With these caches on, the next holder of a lock may not see what the previous holder wrote.
CACHE_OPTIONS = tuple(f"performance.{name}" for name in ("quick-read", "open-behind"))
# The cache of attributes keeps nothing, but must be loaded: only it asks the bricks to announce that one of them has
# missed a write. Without that news, a host that already has the file open goes on reading from that brick.
LOCKING_OPTIONS = {"performance.md-cache-timeout": "0"}

# Renders a template with the values that are the same in every cluster.
_render = partial(render, __package__, program=PROGRAM, brick_program=BRICK_PROGRAM, run_folder=RUN_FOLDER)


def place(spec: Spec, layer: Layer) -> tuple[str, ...]:
    """Return the hosts that store the files, and the hosts of the applications that use them."""
    return tuple(sorted({*layer.hosts, *(host for app in applications_using(spec, layer) for host in app.hosts)}))


def declare(_spec: Spec, layer: Layer, host: Host) -> Declaration:
    """Offer the mounted folder to applications on the same host, and open the servers' ports to all members."""
    has_brick = host.name in layer.hosts
    ports = (PORT, BRICK_PORT, WITNESS_PORT) if has_brick else ()
    terms = SharedFolderTerms(MOUNT_UNIT, bulk_load=(BRICK_PROGRAM, "load"), ports=(BRICK_PORT,))
    if has_brick:
        brick, check_copy_argv = f"{BRICKS}/{layer.name}", (BRICK_PROGRAM, "current")
        terms = replace(terms, local_copy=brick, mount_point=mount_point(layer.name), check_copy_argv=check_copy_argv)
        terms = replace(terms, cached_mount_argv=_cached_mount_argv(layer.name))
    return Declaration(
        offers=(Offer(terms, PORT),),
        peers=tuple(Peer(port, "shared files") for port in ports),
        identities=(CERTIFICATE_PURPOSE,),
    )


def _cached_mount_argv(volume: str) -> tuple[str, ...]:
    """Return a client that caches attributes only in the kernel, for a second, and never the contents of files."""
    return (
        *("/usr/sbin/glusterfs", "--no-daemon", "--log-file=-", "--log-level=ERROR"),
        *("--fuse-mountopts=nodev,nosuid,noexec", "--fopen-keep-cache=off"),
        f"--xlator-option={volume}-md-cache.md-cache-timeout=0",
        *(f"--volfile-server={SOCKET}", "--volfile-server-transport=unix", f"--volfile-id={volume}"),
    )


def build(context: Context) -> tuple[Part, ...]:
    """Return the parts of one host."""
    has_brick = context.host.name in context.layer.hosts
    settings_file = File(SETTINGS_FILE, _render_settings(context))
    check_argv = (PROGRAM, "has", mount_point(context.layer.name))
    return (
        Package("glusterfs-client", MOUNT_UNIT),
        Package("python3"),
        Package("socat"),
        *_certificate_parts(context.host.name),
        # The existence of this file enables TLS for the management connections, too.
        File("/var/lib/glusterd/secure-access", ""),
        Directory(MOUNT_ROOT),
        replace(settings_file, unit=SERVER_UNIT, effect=Effect.RELOAD) if has_brick else settings_file,
        launcher_file(PROGRAM, "gluster"),
        launcher_file(BRICK_PROGRAM, "gluster brick"),
        *_credential_links(),
        *(_server_parts(context) if has_brick else ()),
        *_fence_parts(context),
        *_mount_parts(context),
        *(_volume_steps(context) if has_brick else ()),
        Step("mount the shared folder", (PROGRAM, "mount", MOUNT_UNIT), check_argv, timeout_s=STEP_TIMEOUT_S),
        *_folder_steps(context),
    )


def _certificate_parts(host: str) -> Iterator[Part]:
    """Yield the certificate files, which GlusterFS rereads for each connection."""
    contents = {
        "ca": f"pki/ca/{CERTIFICATE_PURPOSE}.crt",
        "pem": f"pki/{CERTIFICATE_PURPOSE}/{host}.crt",
        "key": f"pki/{CERTIFICATE_PURPOSE}/{host}.key",
    }
    for kind, content in contents.items():
        yield File(f"/etc/ssl/glusterfs.{kind}", value_mark(content), mode=0o600, sensitive=kind == "key")


def _render_settings(context: Context) -> str:
    """Return the configuration of the programs in `service/` as JSON; `service/facts.py` describes the keys."""
    layer, cluster_name = context.layer, context.spec.name
    folder_options = FolderOptions.of(layer)
    options = OPTIONS | dict.fromkeys(CACHE_OPTIONS, "off" if folder_options.locking else "on")
    if folder_options.locking:
        options |= LOCKING_OPTIONS
    if folder_options.write_behind:
        options |= WRITE_BEHIND
    if _has_container_volumes(context):
        options |= CONTAINER_OPTIONS
    settings = {
        "volume": layer.name,
        "own": context.host.name,
        "servers": {host: str(uuid5(NAMESPACE_DNS, f"{host}.{layer.name}.{cluster_name}")) for host in layer.hosts},
        "copy": f"{BRICKS}/{layer.name}",
        "mounted": mount_point(layer.name),
        "options": options,
    }
    return json.dumps(settings, indent=2, sort_keys=True) + "\n"


def _has_container_volumes(context: Context) -> bool:
    apps = applications_using(context.spec, context.layer)
    return any(is_volume(folder) for app in apps for folder in shared_folder_paths(context.spec, app))


def _server_parts(context: Context) -> Iterator[Part]:
    yield Package("glusterfs-server", SERVER_UNIT)
    yield Package("iproute2")
    yield Directory(BRICKS)
    yield from _witness_parts()
    glusterd_config = _render("glusterd.vol.j2", port=PORT, brick_port=BRICK_PORT)
    yield File("/etc/glusterfs/glusterd.vol", glusterd_config, unit=SERVER_UNIT, effect=Effect.RESTART)
    yield systemd_drop_in(SERVER_UNIT, _render("glusterd.service.j2", brick_port=BRICK_PORT, bricks=BRICKS))
    for phase, arguments in {"pre": "reindex --due", "post": "reindex"}.items():
        yield File(f"{HOOKS}/add-brick/{phase}/S50holdfast", f"#!/bin/sh\nexec {PROGRAM} {arguments}\n", mode=0o755)
    # Kill closed connections that linger on the brick's port, or glusterd would consider that port busy.
    free_port = f"ss --kill --tcp state connected exclude established sport = :{BRICK_PORT}"
    yield File(f"{HOOKS}/start/pre/S50holdfast", f"#!/bin/sh\nexec {free_port}\n", mode=0o755)
    scrub = _render("scrub.service.j2", server=SERVER_UNIT, mount=MOUNT_UNIT)
    yield File(f"{UNIT_FOLDER}/{SCRUB_UNIT}", scrub)
    verify = () if FolderOptions.of(context.layer).any_file_system else (PROGRAM, "durable")
    # The timeout is long, because the brick is compared with the others before it starts.
    yield Unit(SERVER_UNIT, verify=verify, timeout_s=3600.0, loads_data=True)
    if verify:
        # A unit is verified only if its member changes.
        yield Step("refuse a file system that loses shared files in a power cut", verify, verify)
    yield File(IS_DUE_SCRIPT, _render("is_due.sh.j2", upkeep=UPKEEP_NAME), mode=0o755)
    upkeep = _render("upkeep.service.j2", server=SERVER_UNIT, is_due=IS_DUE_SCRIPT)
    yield File(f"{UNIT_FOLDER}/{UPKEEP_NAME}.service", upkeep)
    yield from running_unit(f"{UPKEEP_NAME}.timer", _render("upkeep.timer.j2"))


def _credential_links() -> Iterator[Part]:
    """Yield links to GlusterFS's certificates and key, under the names that `host/peers.py` expects."""
    yield Directory(WITNESS_TLS)
    for name, kind in {"ca.crt": "ca", "host.crt": "pem", "host.key": "key"}.items():
        yield Link(f"{WITNESS_TLS}/{name}", f"/etc/ssl/glusterfs.{kind}")


def _witness_parts() -> Iterator[Part]:
    """Yield the on-demand service that other servers query before their bricks start. It also receives bulk loads."""
    service = _render("witness@.service.j2", bricks=BRICKS)
    yield File(f"{UNIT_FOLDER}/{WITNESS_NAME}@.service", service)
    yield from running_unit(f"{WITNESS_NAME}.socket", _render("witness.socket.j2", port=WITNESS_PORT))


def _fence_parts(context: Context) -> Iterator[Part]:
    """Yield the service that kills the holders of lost lock files; see `service/fencing.py`."""
    if FolderOptions.of(context.layer).locking:
        applications = applications_using(context.spec, context.layer)
        names = [app.name for app in applications if context.host.name in app.hosts]
        # Not arguments of the unit, or a new application would count as a restart of the shared folder.
        yield File("/etc/glusterfs/applications", "".join(f"{name}\n" for name in names))
        yield from running_unit(FENCE_UNIT, _render("fence.service.j2", mount=MOUNT_UNIT))


def _mount_parts(context: Context) -> Iterator[Part]:
    """Yield the client that mounts the volume, and the relay through which it reaches a server.

    The client's configuration names no server. Adding or removing a host therefore does not restart the client, and
    files stay open.
    """
    volume, socket_unit = context.layer.name, f"{RELAY_NAME}.socket"
    yield File(f"{UNIT_FOLDER}/{RELAY_NAME}@.service", _render("relay@.service.j2", port=PORT))
    unit_text = _render("relay.socket.j2", socket=SOCKET)
    yield from running_unit(socket_unit, unit_text)
    variables = {"volume": volume, "relay": socket_unit, "socket": SOCKET, "path": mount_point(volume)}
    unit_text = _render("mount.service.j2", locking=FolderOptions.of(context.layer).locking, **variables)
    yield from running_unit(MOUNT_UNIT, unit_text)


def _volume_steps(context: Context) -> Iterator[Part]:
    """Yield the step that creates this host's brick. The first host creates the volume in an earlier step."""
    if context.host.name == context.layer.hosts[0]:
        argv = (PROGRAM, "volume")
        note = " for containers (a volume in use stops for a few seconds)" if _has_container_volumes(context) else ""
        yield Step(f"set up the volume of shared files{note}", argv, (*argv, "--is-made"), timeout_s=STEP_TIMEOUT_S)
    argv = (PROGRAM, "copy")
    yield Step("set up this host's copy of the shared files", argv, (*argv, "--is-made"), timeout_s=STEP_TIMEOUT_S)


def _folder_steps(context: Context) -> Iterator[Part]:
    """Yield the steps that create each application's folders. Owners are UIDs, as the volume stores no names."""
    for app in applications_using(context.spec, context.layer):
        if context.host.name not in app.hosts:
            continue
        for name, path in shared_folder_paths(context.spec, app).items():
            # A container's volume gets a UID and a GID; any other folder gets only a UID.
            owner_ids = [first_container_id(app)] * 2 if is_volume(name) else [application_uid(app)]
            argv = (PROGRAM, "folder", MOUNT_UNIT, path, *map(str, owner_ids))
            check_argv = (PROGRAM, "has", path)
            yield Step(f"the shared folder {name} of {app.name}", argv, check_argv, timeout_s=STEP_TIMEOUT_S)


def data_folders(context: Context) -> tuple[str, ...]:
    """Return the folder of this host's brick, if it has one."""
    return (f"{BRICKS}/{context.layer.name}",) if context.host.name in context.layer.hosts else ()


def rebuild(_context: Context) -> tuple[str, ...]:
    """Return the command that replaces this host's brick with a new copy from the others."""
    return (BRICK_PROGRAM, "rebuild", SERVER_UNIT)


def expel(_context: Context, host: Host) -> tuple[str, ...]:
    """Return the command that takes the brick of a host out of the volume."""
    return (PROGRAM, "expel", host.name)


def survive(_context: Context) -> Survival:
    """Return the commands for continuing with the only brick that is left; see `service/survivor.py`."""
    return Survival((PROGRAM, "survivor", "assess"), (PROGRAM, "survivor", "detach"))
