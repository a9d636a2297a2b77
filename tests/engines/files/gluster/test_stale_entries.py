"""Which version of a shared file or directory wins when the brick on a returns."""

from dataclasses import replace

import pytest

from holdfast.engines.files.gluster.build import WITNESS_PORT, WITNESS_TLS
from holdfast.engines.files.gluster.service import witness
from holdfast.engines.files.gluster.service.entries import Entry
from holdfast.engines.files.gluster.service.healing import PendingCounters
from holdfast.engines.files.gluster.service.staleness import choose_sources, find_missed_metadata
from holdfast.engines.files.gluster.service.witness import WitnessReply
from holdfast.host.errors import HostError

OLD, NEW, NEWEST = (Entry("file", changed_ns, "644", size_bytes=5) for changed_ns in (1, 2, 3))
FOLDER = Entry("folder", 1, "755", children={"kept": "1", "deleted": "2"})
GROWN = Entry(
    "folder",
    2,
    "755",
    children={"kept": "1", "deleted": "2", "added": "3"},
    marks={"a": PendingCounters(entries=1)},
    pending_names=frozenset({"added"}),
)
CHANGED = replace(GROWN, children={"kept": "1", "added": "3"})


def blaming(entry: Entry, bricks: str) -> Entry:
    return replace(entry, marks=dict.fromkeys(bricks, PendingCounters(data=1)))


def sources(own: Entry, *others: Entry, serving: bool = True) -> str:
    answers = {WitnessReply(brick, "a", serving): entry for brick, entry in zip("bc", others, strict=False)}
    return "".join(peer.brick for peer in choose_sources(own, answers))


@pytest.mark.parametrize(
    ("versions", "expected"),
    [
        pytest.param((OLD, NEW, NEW), "bc", id="reverted"),
        pytest.param((OLD, NEW, NEWEST), "bc", id="reverted, and being written"),
        pytest.param((OLD, NEW), "b", id="reverted, and c is silent"),
        pytest.param((NEW, OLD), "", id="b is reverted, and c is silent"),
        pytest.param((NEW, OLD, OLD), "bc", id="alone against two in service"),
        pytest.param((OLD, blaming(NEW, "a"), blaming(NEW, "a")), "", id="merely away"),
        pytest.param((blaming(OLD, "b"), NEW, NEW), "c", id="a snapshot from when b was away"),
        pytest.param((OLD, NEW, blaming(NEW, "b")), "c", id="b is incomplete"),
        pytest.param((blaming(NEW, "bc"), OLD, OLD), "", id="two new bricks are being filled"),
        pytest.param((OLD, *[replace(OLD, size_bytes=3)] * 2), "bc", id="the clock stood still"),
        pytest.param((OLD, *[replace(OLD, size_bytes=0)] * 2), "", id="two disks lost their caches"),
        pytest.param((FOLDER, GROWN, GROWN), "", id="an upload while it was away"),
        pytest.param((FOLDER, CHANGED, CHANGED), "bc", id="such an upload hides no revert"),
        pytest.param((FOLDER, CHANGED, GROWN), "", id="b has lost a file"),
    ],
)
def test_which_bricks_replace_a_version(versions: tuple[Entry, ...], expected: str) -> None:
    assert sources(*versions) == expected


def test_among_bricks_that_start_together_the_newest_version_wins() -> None:
    assert sources(NEW, OLD, OLD, serving=False) == ""
    assert sources(OLD, OLD, NEW, serving=False) == "c"


def test_a_brick_whose_old_marks_would_overwrite_a_newer_file_is_held_back() -> None:
    with pytest.raises(HostError, match="would overwrite a newer version"):
        sources(blaming(OLD, "b"), NEW)


@pytest.mark.parametrize(
    ("own", "other", "is_adopted"),
    [
        pytest.param(OLD, NEW, True, id="merely away"),
        pytest.param(NEW, OLD, False, id="b is reverted, with its mark"),
        pytest.param(blaming(OLD, "b"), NEW, False, id="b is incomplete"),
    ],
)
def test_whose_permissions_a_brick_adopts(own: Entry, other: Entry, is_adopted: bool) -> None:
    other = replace(other, marks={"a": PendingCounters(metadata=1)})
    assert find_missed_metadata(own, {WitnessReply("b", "a"): other}) == (other if is_adopted else None)


def test_the_program_and_its_units_agree_on_the_witness() -> None:
    assert (witness.PORT, witness.TLS_FOLDER) == (WITNESS_PORT, WITNESS_TLS)
