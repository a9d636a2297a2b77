"""The sandbox in which podman builds, fetches or loads an application's image.

Podman runs as the root of a user namespace with the IDs of the application's containers, from ``user_id`` on. So
whatever a Containerfile makes podman do, it does without privileges, and under the firewall's ``rules``.
"""

from pathlib import Path

from holdfast.config.options.volumes import IDS_PER_APP
from holdfast.core.service.requests import BuildRequest
from holdfast.host import files

# Each application has a folder in both: its store of images, and a home folder that lasts until the next boot.
STORES, HOMES = Path("/var/lib/containers/holdfast"), Path("/run/holdfast-build-homes")
# All that the build sees of the server: programs, name resolution, trusted CAs, and the settings for registries.
VISIBLE_PATHS = (
    *("/usr", "/bin", "/sbin", "/lib", "/lib64"),
    *("/etc/containers", "/etc/hosts", "/etc/resolv.conf", "/etc/ssl/certs"),
)
# These are empty for each command. Podman writes to the first three, and the last has other applications' scripts.
SCRATCH_PATHS = ("/run", "/dev/shm", "/var/cache/containers", "/usr/local/lib")  # noqa: S108
# Only the user namespace's root can raise this limit, and RUN lines lack the capability for that.
_WITHOUT_USER_NAMESPACES = 'echo 0 > /proc/sys/user/max_user_namespaces && exec "$@"'


def prepare_root(roots: Path, request: BuildRequest) -> Path:
    """Create the build's folders, and return its root directory, below ``roots``. Raises HostError."""
    name, first_id = Path(request["home"]).name, request["user_id"]
    for parent in (STORES, HOMES):
        files.make_folder(parent, 0o700, 0, 0)
        files.make_folder(parent / name, 0o700, first_id, first_id)
    files.make_folder(roots / name, 0o755, 0, 0)
    return roots / name


def sandbox(request: BuildRequest, home: str) -> tuple[str, ...]:
    """Return the arguments of systemd-run that come before a build command. ``home`` is the command's HOME."""
    name, first_id = Path(request["home"]).name, request["user_id"]
    properties = (
        *("MountAPIVFS=yes", "PrivateTmp=yes", "PrivateDevices=yes", "PrivateIPC=yes"),
        f"BindReadOnlyPaths={' '.join(f'-{path}' for path in VISIBLE_PATHS)}",
        f"BindPaths={STORES / name}:/var/lib/containers {HOMES / name}:{home}",
        *(f"TemporaryFileSystem={path}:uid={first_id},gid={first_id}" for path in SCRATCH_PATHS),
        # The first process of a PID namespace ignores SIGTERM.
        "KillSignal=SIGKILL",
    )
    id_maps = (f"--map-{kind}=0:{first_id}:{IDS_PER_APP}" for kind in ("users", "groups"))
    return (
        *(f"--property={setting}" for setting in properties),
        *("--", "/usr/bin/unshare", "--pid", "--fork", "--mount-proc"),
        *("/usr/bin/unshare", *id_maps, "--setuid=0", "--setgid=0", "--mount"),
        *("/bin/sh", "-c", _WITHOUT_USER_NAMESPACES, "build"),
    )
