"""The drills' rule for shared files."""

import pytest

from holdfast.common.verdict import Verdict
from holdfast.testing.drills.check.files import (
    CHANGED_TEXT,
    ORIGINAL_TEXT,
    FileChange,
    FileHistory,
    Listing,
    check_files,
)

CHANGES = (FileChange("shortened", CHANGED_TEXT, 10.0), FileChange("deleted", None, 10.0))


@pytest.mark.parametrize(
    ("started_s", "contents", "verdict"),
    [
        (20.0, {"shortened": CHANGED_TEXT}, Verdict.KEPT),
        (20.0, {"shortened": ORIGINAL_TEXT}, Verdict.BROKEN),
        (20.0, {"shortened": CHANGED_TEXT, "deleted": ORIGINAL_TEXT}, Verdict.BROKEN),
        (20.0, {}, Verdict.BROKEN),
        (9.0, {"shortened": ORIGINAL_TEXT, "deleted": ORIGINAL_TEXT}, Verdict.UNKNOWN),
    ],
)
def test_a_listing_must_show_earlier_changes(started_s: float, contents: dict[str, str], verdict: Verdict) -> None:
    (result,) = check_files(FileHistory(CHANGES, (Listing("a", started_s, contents),)))
    assert result.verdict is verdict
