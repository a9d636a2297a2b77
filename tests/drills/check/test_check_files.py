"""The drills' rule for shared files."""

import pytest

from holdfast.drills.check.files import CHANGED, ORIGINAL, FileChange, FileHistory, Listing, check_files
from holdfast.drills.record import Verdict

CHANGES = (FileChange("shortened", CHANGED, 10.0), FileChange("deleted", None, 10.0))


@pytest.mark.parametrize(
    ("started_s", "contents", "verdict"),
    [
        (20.0, {"shortened": CHANGED}, Verdict.KEPT),
        (20.0, {"shortened": ORIGINAL}, Verdict.BROKEN),
        (20.0, {"shortened": CHANGED, "deleted": ORIGINAL}, Verdict.BROKEN),
        (20.0, {}, Verdict.BROKEN),
        (9.0, {"shortened": ORIGINAL, "deleted": ORIGINAL}, Verdict.UNKNOWN),
    ],
)
def test_a_listing_must_show_earlier_changes(started_s: float, contents: dict[str, str], verdict: Verdict) -> None:
    (result,) = check_files(FileHistory(CHANGES, (Listing("a", started_s, contents),)))
    assert result.verdict is verdict
