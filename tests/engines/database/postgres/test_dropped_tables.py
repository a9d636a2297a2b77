"""What PostgreSQL has dropped, as its WAL tells. The records are those of PostgreSQL 17, shortened."""

import struct
from collections.abc import Iterable, Iterator
from pathlib import Path

import pytest

from holdfast.engines.database.postgres.service import dropped_tables
from holdfast.engines.database.postgres.service.dropped_tables import find_last_drop, list_timeline_spans

COMMIT = (
    "tx: {0}, lsn: 0/00BE9FF8, prev 0/00BE9FC0, desc: COMMIT 2026-12-18 14:03:00.25 UTC; {1}; inval msgs: catcache 80"
)
LOCK = "rmgr: Standby tx: {0}, lsn: 0/00BE1938, prev 0/00BE0208, desc: LOCK xid {0} db 5 rel {1} "
ACT = "rmgr: Heap tx: {0}, desc: {1}, flags: 0x00, blkref #0: rel 1663/5/{2} blk 0"
DELETE, INSERT = "DELETE xmax: 748, off: {0}, infobits: [KEYS_UPDATED]", "INSERT off: {0}"
DROPPED = [ACT.format(748, DELETE.format(1), 1259), ACT.format(748, DELETE.format(2), 1247)]
COPIED = [ACT.format(748, INSERT.format(2), 1247), ACT.format(748, DELETE.format(3), 1259), DROPPED[1]]
EMPTIED = [LOCK.format(748, 16394), LOCK.format(748, 16397)]


def page(oid: int, *rows: tuple[str, bytes]) -> bytes:
    """A page of the list of tables; a row without a name has lost its place to others."""
    items, end, content = b"", 8192, bytearray(8192)
    for name, kind in rows:
        row = struct.pack("=22xB9xI64s47xc4x", 32, oid, name.encode(), kind)
        end -= 160
        content[end : end + len(row)] = row
        items += struct.pack("=I", end | (1 if name else 3) << 15 | len(row) << 17)
    content[24 : 24 + len(items)] = items
    struct.pack_into("=H", content, 12, 24 + len(items))
    return bytes(content)


ORDERS = page(16385, ("orders", b"r"), ("orders_pkey", b"i"), ("", b"r"))
REUSED = page(16500, ("newer", b"r"), ("newer_pkey", b"i"))


def found(
    folder: Path,
    records: Iterable[str],
    rest: str,
    monkeypatch: pytest.MonkeyPatch,
    pages: tuple[bytes, ...] = (ORDERS,),
) -> str:
    """What is said of a transaction with these records. ``pages``: the one on disk, then its images in the WAL."""
    (folder / "pg_wal").mkdir(parents=True)
    (folder / "pg_wal" / "000000010000000000000005").touch()
    (folder / "base" / "5").mkdir(parents=True)
    numbers = [(each, each) for each in (1259, 1247)]
    known = struct.pack("=ii4I", 0x592717, len(numbers), *(part for pair in numbers for part in pair))
    (folder / "base" / "5" / "pg_filenode.map").write_bytes(known)
    (folder / "base" / "5" / "1259").write_bytes(pages[0])
    commit = COMMIT.format(748, rest)

    def answer(argv: tuple[str, ...]) -> Iterator[str]:
        for images in (each.partition("=")[2] for each in argv if each.startswith("--save-fullpage=")):
            for number, image in enumerate(pages[1:]):
                Path(images, f"00000001-00000000-{number:08X}.1663.5.1259.0_main").write_bytes(image)
        yield from [commit] if "--rmgr=Transaction" in argv else [*records, commit]

    monkeypatch.setattr(dropped_tables, "stream_output_lines", answer)
    drop = find_last_drop(folder, "pg_waldump", lambda _, tables: ["products"] if "16394" in tables else [])
    if drop:
        assert (drop.committed_at, drop.previous_lsn) == ("2026-12-18 14:03:00.25", "0/00BE9FC0")
    return drop.description if drop else ""


FILES = "rels: base/5/16385 base/5/16390"
STATS = f"{FILES}; dropped stats: 2/5/16385"


@pytest.mark.parametrize("place", [1, 2], ids=["by a table", "by an index"])
def test_a_drop_whose_row_was_replaced_is_found_and_gets_no_other_name(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, place: int
) -> None:
    records = [DROPPED[0].replace("off: 1,", f"off: {place},"), DROPPED[1]]
    assert found(tmp_path, records, STATS, monkeypatch, (REUSED,)) == "table (name unknown) was dropped"


@pytest.mark.parametrize(("name", "is_loss"), [("pg_search_documents", True), ("pg_temp_16385", False)])
def test_only_the_servers_own_copies_are_no_loss(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, name: str, is_loss: bool
) -> None:
    description = found(tmp_path, DROPPED, STATS, monkeypatch, (page(16385, (name, b"r")),))
    assert description == (f"table {name} was dropped" if is_loss else "")


def test_a_name_that_has_left_its_page_is_read_from_a_full_page_image(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert found(tmp_path, DROPPED, STATS, monkeypatch, (REUSED, ORDERS, REUSED)) == "table orders was dropped"


@pytest.mark.parametrize(
    ("records", "rest", "what"),
    [
        pytest.param(DROPPED, STATS, "table orders was dropped", id="drop table"),
        pytest.param(COPIED, STATS, "", id="vacuum full"),
        pytest.param([COPIED[1], DROPPED[1]], STATS, "table (name unknown) was dropped", id="a while ago"),
        pytest.param(EMPTIED, FILES, "table products was emptied", id="truncate"),
        pytest.param(EMPTIED[1:], FILES, "", id="reindex"),
        pytest.param(DROPPED, "dropped stats: 2/5/16385", "", id="a table of one session"),
    ],
)
def test_what_was_dropped_is_told_from_the_log(
    records: list[str], rest: str, what: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert found(tmp_path, records, rest, monkeypatch) == what


def test_only_timelines_that_led_to_the_present_one_count(tmp_path: Path) -> None:
    for name in ("000000010000000000000003", "000000010000000000000004", "000000020000000000000004"):
        (tmp_path / name).touch()
    (tmp_path / "000000030000000000000004").touch()
    (tmp_path / "00000003.history").write_text("1\t0/A00000\tbefore 2026-12-18 14:03:00+00\n")
    assert list_timeline_spans(tmp_path) == [
        ("000000030000000000000004", "000000030000000000000004", float("inf")),
        ("000000010000000000000003", "000000010000000000000004", 0xA00000),
    ]


def test_what_lies_behind_the_line_pointers_of_a_page_is_no_row() -> None:
    full = ORDERS[:36] + struct.pack("=I", 0x7FFF | 1 << 15) + ORDERS[40:]
    assert dropped_tables.RowLocation(4, 1663, 5, 1259, 0).columns_on(full) == b""
