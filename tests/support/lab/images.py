"""Container images without the internet: a base image made of Debian's packages, and a registry with a password."""

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from holdfast.config.options.folders import first_container_id
from holdfast.config.options.volumes import container_root_prefix
from holdfast.core.service.image_build import STORES
from holdfast.engines.app.spec import app_name
from tests.support.lab.alert_receivers import self_signed
from tests.support.lab.cluster import LabCluster

PORT = 5000
USER, PASSWORD = "me", "not so secret"
# `htpasswd -nbB me "not so secret"`: the registry takes no other kind.
LOGIN = "me:$2y$05$/lpGv0iOz7TlKPbp/efmz.So/ZK1ClZNWL/r5p6bsz1TSw7DpcrgS"
# It stands for the official image: Debian's own pip wants to be told that nothing else lives there.
BASE = """
set -eu
export DEBIAN_FRONTEND=noninteractive
if podman image exists "$1" 2>/dev/null; then exit; fi
apt-get update -q >/dev/null
apt-get install -y -q --no-install-recommends podman catatonit mmdebstrap >/dev/null
printf '[global]\\nbreak-system-packages = true\\n' >/root/pip.conf
mmdebstrap --quiet --skip=output/dev --variant=minbase --include=ca-certificates,python3-pip,python-is-python3 \\
    --customize-hook='copy-in /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs' \\
    --customize-hook='copy-in /root/pip.conf /etc' trixie - /etc/apt/sources.list |
    podman import --quiet - "$1"
"""
# Arguments: the image, the application's store, its first ID, and the command that runs as its containers' root.
LEND = """
set -euo pipefail
image=$1 store=$2 id=$3
shift 3
install --directory --owner="$id" --group="$id" "$store"
podman save "$image" | unshare --mount sh -ec '
    mount --bind "$0" /var/lib/containers
    mkdir --parents /var/cache/containers
    for path in /run /dev/shm /var/cache/containers; do mount --types tmpfs scratch $path; done
    cd /; HOME=/run exec "$@" --mount podman load --quiet' "$store" "$@"
"""
# Arguments: a running container, then those of `podman exec`, which by itself lacks the application's variables.
_EXEC = """
mapfile -d '' variables < "/proc/$(podman container inspect --format='{{.State.Pid}}' "$0")/environ"
exec podman exec "${variables[@]/#/--env=}" "$@"
"""
EXEC_WITH_VARIABLES = ("bash", "-ec", _EXEC)
PUSH = """
set -eu
printf %s "$2" | podman login --username="$1" --password-stdin "$3"
podman tag "$4" "$3/$5"
podman push --quiet "$3/$5"
podman logout "$3"
podman rmi "$3/$5"
"""


def import_base(cluster: LabCluster, host: str, name: str) -> None:
    """Have a host know a base image with Python, as if it had fetched it."""
    cluster.inside(host, "bash", "-c", BASE, "sh", name, timeout_s=300)


def lend(cluster: LabCluster, host: str, image: str, layer: str) -> None:
    """Copy an image that a host has into the store of an application's builds."""
    application = cluster.design.spec.layers[layer]
    store, first_id = STORES / app_name(application), first_container_id(application)
    arguments = (image, str(store), str(first_id), *container_root_prefix(first_id))
    cluster.inside(host, "bash", "-c", LEND, "sh", *arguments, timeout_s=120)


@contextmanager
def registry(cluster: LabCluster, address: str, folder: Path, public_storage: Path | None = None) -> Iterator[str]:
    """Run a registry on this computer that all hosts of a cluster trust; yields its name.

    It starts empty and wants a password, unless it serves the images in ``public_storage``.
    """
    certificate, key = self_signed(address, folder)
    name = f"{address}:{PORT}"
    (folder / "users").write_text(f"{LOGIN}\n")
    trusted = f"/etc/containers/certs.d/{name}"
    for host in cluster.hosts:
        cluster.inside(host, "mkdir", "--parents", trusted)
        cluster.inside(host, "tee", f"{trusted}/ca.crt", stdin=certificate.read_text())
    tls = f"tls: {{certificate: {certificate}, key: {key}}}"
    login = "" if public_storage else f"auth: {{htpasswd: {{realm: trial, path: {folder}/users}}}}"
    with serving(folder, public_storage or folder / "images", name, tls, login):
        yield name


@contextmanager
def serving(folder: Path, storage: Path, name: str, tls: str = "", login: str = "") -> Iterator[None]:
    """Run a registry at ``name`` (ADDRESS:PORT). ``tls`` and ``login`` are parts of its settings file."""
    (folder / "registry.yml").write_text(
        f"version: 0.1\n"
        f"storage: {{filesystem: {{rootdirectory: {storage}}}}}\n"
        f"http: {{addr: '{name}', {tls}}}\n"
        f"{login}\n"
    )
    nowhere = subprocess.DEVNULL
    argv = ("docker-registry", "serve", str(folder / "registry.yml"))
    with subprocess.Popen(argv, stdout=nowhere, stderr=nowhere) as run:
        try:
            yield
        finally:
            run.kill()


def push(cluster: LabCluster, host: str, image: str, there: str, name: str) -> None:
    """Bring an image that a host has to a registry, under another name, and let the host forget that name."""
    cluster.inside(host, "bash", "-c", PUSH, "sh", USER, PASSWORD, there, image, name, timeout_s=120)


def save(cluster: LabCluster, host: str, image: str, file: Path) -> None:
    """Write an image that a host has into a file on this computer."""
    with file.open("wb") as archive:
        subprocess.run(cluster.lab.shell_argv(host, ("podman", "save", image)), stdout=archive, check=True)
