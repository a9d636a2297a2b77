"""Labs for soak tests."""

import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext
from pathlib import Path
from tempfile import mkdtemp

from holdfast.testing.lab.plan import gateway
from holdfast.testing.lab.topology import OUTSIDE_ADDRESS
from scripts.soak.cluster_file import TILL_SOURCE, with_tills
from scripts.soak.operator import Operator
from scripts.soak.till_source import write_source
from tests.support.lab.cluster import KEPT_LAB, LabCluster
from tests.support.lab.providers import TOKEN
from tests.support.lab.soak_files import SoakFile
from tests.support.lab.storage import s3_storage, sftp_storage
from tests.support.project import ROOT

STORAGES = {"s3": s3_storage, "sftp": sftp_storage}


def operator_of(cluster: LabCluster) -> Operator:
    return Operator(cluster.file, cluster.folder / "commands.log", lambda: cluster.lab)


@contextmanager
def lab_for(file: SoakFile, tmp_path: Path) -> Iterator[LabCluster]:
    """Make the machines and the storage of a file. The block runs where the operator is."""
    parent = Path(KEPT_LAB or tmp_path).resolve()
    parent.mkdir(parents=True, exist_ok=True)
    folder = Path(mkdtemp(prefix="soak-", dir=parent))
    write_source(folder / TILL_SOURCE, file.runtime)
    shutil.copytree(folder / TILL_SOURCE, folder / "app")
    (folder / "app/edition").write_text("no till")
    (folder / "provider.token").write_text(f"{TOKEN}\n")
    cluster, stays = LabCluster(folder, file.text()), bool(KEPT_LAB)
    # So that the machines' image has the packages of the tills.
    operator_of(cluster).edit(lambda document: with_tills(document, file.spec))
    try:
        cluster.holdfast("lab", "up", "--network", file.network, timeout_s=1800)
        address = OUTSIDE_ADDRESS if cluster.lab.plan.simulates_provider else gateway(cluster.lab.plan)
        storage = STORAGES[file.storage](address, folder / "storage", folder) if file.storage else nullcontext("")
        with cluster.lab.outside(), storage as place:
            cluster.file.write_text(file.text(place))
            yield cluster
        stays = False
    finally:
        if not stays:
            cluster.holdfast("lab", "down")


def soak_argv(cluster: LabCluster, *options: str) -> list[str]:
    """Return the command that runs the soak test on a cluster. It must be run in the repository's root."""
    return [sys.executable, "-m", "scripts.soak", *options, "-y", "--file", str(cluster.file)]


def streamed(argv: list[str]) -> tuple[int, str]:
    """Run a command, and print its output as it comes; return its exit code and that output."""
    lines = []
    with subprocess.Popen(argv, cwd=ROOT, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as process:
        for line in process.stdout or ():
            print(line, end="", flush=True)
            lines.append(line)
    return process.returncode, "".join(lines)
