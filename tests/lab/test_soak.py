"""The soak test on the cluster file of a seed, and a proof that it can fail. See CONTRIBUTING.md."""

import os
from collections.abc import Sequence
from pathlib import Path

import pytest

from scripts.soak.errors import UnsafeError
from scripts.soak.record import read_record, record_run
from scripts.soak.run import set_up_cluster, verify_cluster
from tests.support.lab.soak import lab_for, operator_of, soak_argv, streamed
from tests.support.lab.soak_files import CONTAINER, PHP, PLAIN, PROGRAM, SoakFile, file_of
from tests.support.project import ROOT

pytestmark = [pytest.mark.lab, pytest.mark.long]

SMALLEST = (
    SoakFile(PLAIN, 1, PROGRAM, "postgres files"),
    SoakFile(PLAIN, 1, PHP, "postgres galera files"),
    SoakFile(PLAIN, 1, CONTAINER, "postgres galera"),
)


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
    assert_soak_passes(seed, length, tmp_path, capsys)


@pytest.mark.flaky(reruns=0)
def test_a_short_seed_passes(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """For `make test-release`. The seed is fixed, so that the result and the duration do not depend on luck."""
    assert_soak_passes(240, ("--steps", "10"), tmp_path, capsys)


def assert_soak_passes(seed: int, length: Sequence[str], tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """Run the soak test of a seed and record the run. ``length`` is the option that sets the number of steps."""
    with capsys.disabled(), lab_for(file_of(seed), tmp_path) as cluster:
        print(f"\n{cluster.file}:\n{cluster.file.read_text()}", flush=True)
        code, output = streamed(soak_argv(cluster, "--seed", str(seed), *length))
        cluster.refuse_secrets(output, "soak")
        record_run(seed, output, ROOT / "scripts/soak/record.toml")
        assert code == 0, f"seed {seed} failed"
