"""What a member is in the middle of: a restart waits for it."""

from pathlib import Path

import pytest

from tests.support.fake_cluster import Lab
from tests.support.toy_engines import spec


@pytest.fixture
def lab(tmp_path: Path) -> Lab:
    return Lab(tmp_path)


@pytest.mark.slow
def test_who_is_in_the_middle_of_something_comes_late_and_may_finish_it(lab: Lab) -> None:
    lab.apply()
    lab.roles(a="replica", b="replica busy 0.2", c="replica")
    lab.told.clear()
    lab.apply(spec(size=11))
    order = [text.partition("  ")[0] for text in lab.told if text.startswith(("changing", "waiting for job"))]
    assert order == [
        "changing store@a",
        "changing store@c",
        "waiting for job bill to finish on b",
        "changing store@b",
    ]
