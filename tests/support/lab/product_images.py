"""Imitations of the images of Gitea, Node-RED, WordPress and Node, built from the real programs.

Public registries are out of reach. `tests/data/images/Containerfile` says how they differ from the originals.
The build needs buildah, micromamba, and access to the packages of Debian, conda-forge and npm.
"""

import hashlib
import shutil
import subprocess
from pathlib import Path

from holdfast.common.debian import STABLE
from tests.support.lab.images import serving
from tests.support.project import ROOT

SOURCES = ROOT / "tests/data/images"
CACHE = Path("/var/cache/holdfast-test-images")
PRODUCTS = ("gitea", "node-red", "wordpress")
# The images of a product differ only in this file, which holds their name and tag.
NAME_FILE = "/image-name"
TAGS = ("1", "2")
NODE_IMAGE = "node:24-slim"
BUILDAH = ("buildah", f"--root={CACHE}/layers", "--runroot=/run/holdfast-test-images")
LOCAL_REGISTRY = "127.0.0.1:5099"
CA_BUNDLE = "/etc/ssl/certs/ca-certificates.crt"
UNUSED_PATHS = ("/usr/share/doc/*", "/usr/share/locale/*", "/usr/share/man/*", "/usr/lib/*/gconv/*")


def image_storage() -> Path:
    """Return the data folder of a registry that has all images. They are built only if their sources have changed."""
    digest = hashlib.sha256(b"".join(path.read_bytes() for path in sorted(SOURCES.iterdir()))).hexdigest()
    storage, stamp = CACHE / "registry", CACHE / "built"
    if stamp.exists() and stamp.read_text() == digest:
        return storage
    context = prepare_context(SOURCES)
    with serving(CACHE, storage, LOCAL_REGISTRY):
        build_stage(context, "node", NODE_IMAGE)
        push_image(NODE_IMAGE)
        for product in PRODUCTS:
            build_stage(context, product, product)
            for tag in TAGS:
                _add_name_file(product, f"{product}:{tag}")
                push_image(f"{product}:{tag}")
    stamp.write_text(digest)
    return storage


def prepare_context(sources: Path) -> Path:
    """Return a folder with the sources, and a minimal Debian that trusts this computer's authorities."""
    context = CACHE / "context"
    shutil.copytree(sources, context, dirs_exist_ok=True)
    if not (context / "debian.tar").exists():
        options = [f"--dpkgopt=path-exclude={path}" for path in UNUSED_PATHS]
        options += ["--include=ca-certificates", f"--customize-hook=upload {CA_BUNDLE} {CA_BUNDLE}"]
        subprocess.run(
            ("mmdebstrap", "--variant=minbase", *options, STABLE.codename, CACHE / "debian.tar"), check=True
        )
        (CACHE / "debian.tar").rename(context / "debian.tar")
    return context


def _buildah(*arguments: str | Path) -> None:
    subprocess.run((*BUILDAH, *arguments), check=True)


def build_stage(context: Path, stage: str, name: str) -> None:
    micromamba = shutil.which("micromamba")
    assert micromamba, "the images take Gitea and Node from conda-forge: install micromamba"
    options = ("--layers", "--isolation=chroot", f"--volume={micromamba}:/usr/bin/micromamba:ro")
    _buildah("build", *options, f"--target={stage}", f"--tag={name}", context)


def _add_name_file(image: str, name: str) -> None:
    context = CACHE / "naming"
    context.mkdir(exist_ok=True)
    (context / "name").write_text(f"{name}\n")
    (context / "Containerfile").write_text(f"FROM localhost/{image}\nCOPY name {NAME_FILE}\n")
    _buildah("build", "--isolation=chroot", f"--tag={name}", context)


def push_image(name: str) -> None:
    _buildah("push", "--quiet", "--tls-verify=false", f"localhost/{name}", f"docker://{LOCAL_REGISTRY}/{name}")
