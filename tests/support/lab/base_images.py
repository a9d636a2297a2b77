"""Stand-ins for the official images of languages, served to a lab under their usual short names.

They are made of Debian and conda-forge, and need what `product_images.py` needs. For another version, add a stage
to `tests/data/base-images/Containerfile`, or a further name to `STAGES`.
"""

import hashlib
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.support.lab.cluster import LabCluster
from tests.support.lab.images import registry, serving
from tests.support.lab.product_images import CACHE, LOCAL_REGISTRY, build_stage, prepare_context, push_image
from tests.support.project import DATA

SOURCES, STORAGE = DATA / "base-images", CACHE / "base-registry"
STAGES = {
    "busybox-stand-in:0": "busybox",
    "debian:13-slim": "debian",
    "eclipse-temurin:21-jdk": "java",
    "eclipse-temurin:21-jre": "java",
    "golang:1.24": "golang",
    "node:24-slim": "node",
    "python:3.12-slim": "python",
    "ruby:3.3-slim": "ruby",
}
# Podman finds the public registry of a short name as it always does, and is only then sent elsewhere.
REDIRECTION = '[[registry]]\nprefix = "*.io"\nlocation = "{}"\n'


def build_base_images(names: Iterable[str] = STAGES) -> Path:
    """Return the data folder of a registry that has these images. Each is built only if its source has changed."""
    digest = hashlib.sha256((SOURCES / "Containerfile").read_bytes()).hexdigest()
    context = prepare_context(SOURCES)
    with serving(CACHE, STORAGE, LOCAL_REGISTRY):
        for name in names:
            if not (stamp := CACHE / f"{name}-{digest}").exists():
                build_stage(context, STAGES[name], f"localhost/library/{name}")
                push_image(f"library/{name}")
                stamp.touch()
    return STORAGE


@contextmanager
def base_images(cluster: LabCluster, gateway: str, folder: Path, names: Iterable[str] = STAGES) -> Iterator[None]:
    """Serve the images at the lab's gateway while the block runs. ``folder`` is for the registry's settings."""
    with registry(cluster, gateway, folder, build_base_images(names)) as address:
        for host in cluster.hosts:
            cluster.inside(host, "mkdir", "--parents", "/etc/containers/registries.conf.d")
            cluster.inside(
                host, "tee", "/etc/containers/registries.conf.d/lab.conf", stdin=REDIRECTION.format(address)
            )
        yield
