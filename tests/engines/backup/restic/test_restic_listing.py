"""A slow repository is listed to its end, and one that hangs is given up."""

from pathlib import Path

import pytest

from holdfast.engines.backup.restic.service import repository
from holdfast.engines.backup.restic.service.settings import Repository
from holdfast.host.errors import TimedOutError

ONE, OTHER = "a" * 64, "b" * 64


@pytest.mark.parametrize(
    ("arrivals", "is_listed"), [((ONE, OTHER), True), ((ONE, "tmp-1"), False), ((ONE, ONE), False)]
)
def test_a_listing_goes_on_while_snapshots_arrive(
    arrivals: tuple[str, ...], is_listed: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    folder, left = tmp_path / "far/id/snapshots/00", list(arrivals)
    folder.mkdir(parents=True)

    def slow(*_words: object, timeout_s: float) -> str:
        if not left:
            return "[]"
        (folder / left.pop(0)).touch()
        raise TimedOutError(f"no answer in {timeout_s} s")

    monkeypatch.setattr(repository, "CACHE", str(tmp_path))
    monkeypatch.setattr(repository, "restic", slow)
    (listing,) = repository.list_repositories([Repository("far", "")])
    assert (not listing.error) == is_listed
