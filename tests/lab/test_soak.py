"""The soak test on the cluster file of a seed, and a proof that it can fail. See CONTRIBUTING.md."""

import os
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext
from pathlib import Path
from tempfile import mkdtemp

import pytest
from scripts.long_tests import differs, git
from scripts.soak_matrix import record_run

from holdfast.lab.plan import gateway
from holdfast.lab.topology import OUTSIDE_ADDRESS
from holdfast.soak.cluster_file import TILL_SOURCE, with_tills
from holdfast.soak.errors import UnsafeError
from holdfast.soak.operator import Operator
from holdfast.soak.record import read_record
from holdfast.soak.run import set_up_cluster, verify_cluster
from holdfast.soak.till_source import write_source
from tests.support.lab.cluster import KEPT_LAB, LabCluster
from tests.support.lab.providers import TOKEN
from tests.support.lab.soak_files import CONTAINER, PHP, PLAIN, PROGRAM, SoakFile, file_of
from tests.support.lab.storage import s3_storage, sftp_storage
from tests.support.project import ROOT

pytestmark = [pytest.mark.lab, pytest.mark.long]

STORAGES = {"s3": s3_storage, "sftp": sftp_storage}
SMALLEST = (
    SoakFile(PLAIN, 1, PROGRAM, "postgres files"),
    SoakFile(PLAIN, 1, PHP, "postgres galera files"),
    SoakFile(PLAIN, 1, CONTAINER, "postgres galera"),
)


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
        address = OUTSIDE_ADDRESS if cluster.lab.plan.plays_provider else gateway(cluster.lab.plan)
        storage = STORAGES[file.storage](address, folder / "storage", folder) if file.storage else nullcontext("")
        with cluster.lab.outside(), storage as place:
            cluster.file.write_text(file.text(place))
            yield cluster
        stays = False
    finally:
        if not stays:
            cluster.holdfast("lab", "down")


def streamed(argv: list[str]) -> tuple[int, str]:
    """Run a command, and print its output as it comes; return its exit code and that output."""
    lines = []
    with subprocess.Popen(argv, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as process:
        for line in process.stdout or ():
            print(line, end="", flush=True)
            lines.append(line)
    return process.returncode, "".join(lines)


@pytest.mark.parametrize("file", SMALLEST, ids=lambda each: each.runtime.value)
def test_a_lost_order_and_a_damaged_upload_are_found(file: SoakFile, tmp_path: Path) -> None:
    with lab_for(file, tmp_path) as cluster:
        operator = operator_of(cluster)
        ledger = set_up_cluster(operator)
        with ledger.clients():
            verify_cluster(operator, ledger)
        order = ledger.orders["soak-1"][0].name
        ledger.sql("soak-1", f"DELETE FROM orders WHERE name = '{order}'")
        with pytest.raises(UnsafeError, match=f"lost: 1 × {order}"):
            ledger.check()
        if file.has("files"):
            upload = ledger.uploads["soak-1"][0].name
            ledger.ask("soak-1", f"/write/{upload}", "something else")
            with pytest.raises(UnsafeError, match=f"damaged: 1 × {upload}"):
                ledger.check()


# A busy computer excuses no loss, and a second attempt could hide one.
@pytest.mark.flaky(reruns=0)
def test_a_seed_passes(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    seed = int(os.environ.get("HOLDFAST_SOAK_SEED") or max(each.seed for each in read_record().runs) + 1)
    length = ("--steps", steps) if (steps := os.environ.get("HOLDFAST_SOAK_STEPS")) else ()
    commit = git(ROOT, "rev-parse", "--short=10", "HEAD")
    was_dirty = differs(ROOT, commit)
    with capsys.disabled(), lab_for(file_of(seed), tmp_path) as cluster:
        print(f"\n{cluster.file}:\n{cluster.file.read_text()}", flush=True)
        code, output = streamed(cluster.argv("soak", "--seed", str(seed), *length, "-y"))
        cluster.refuse_secrets(output, "soak")
        record_run(cluster.file, output, f"{commit}-dirty" if was_dirty or differs(ROOT, commit) else commit)
        assert code == 0, f"seed {seed} failed"
