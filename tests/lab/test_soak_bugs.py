"""The soak test finds old bugs that are put back, one at a time."""

from pathlib import Path

import pytest

from tests.support.lab.old_bugs import BUGS, OldBug
from tests.support.lab.soak import lab_for, soak_argv, streamed

pytestmark = [pytest.mark.lab, pytest.mark.long]


# A second attempt would hide a miss.
@pytest.mark.flaky(reruns=0)
@pytest.mark.parametrize("bug", BUGS, ids=lambda each: each.name)
def test_an_old_bug_is_found(bug: OldBug, tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    with_bug = bug.put_back(tmp_path / "faulty")
    with capsys.disabled(), lab_for(bug.file, tmp_path) as cluster:
        print(f"\n{bug.name}: {bug.summary}", flush=True)
        code, output = streamed([*with_bug, *soak_argv(cluster, *bug.options)])
        cluster.refuse_secrets(output, "soak")
        assert code, f"missed {bug.name}: the soak test has passed"
        assert bug.shows_in(output), f"the soak test has failed, but not with the symptom of {bug.name}"
