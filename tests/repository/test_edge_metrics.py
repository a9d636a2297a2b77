"""What the benchmark of the edge makes of a log."""

import pytest
from benchmarks.edge import head, shares


def log(until_s: float, back: float = 1000.0) -> list[tuple[float, str]]:
    """Ten answers a second; a server that came back has every third one after its first 3 s."""
    moments = [back + tenths / 10 for tenths in range(-50, int(until_s * 10) + 1)]
    return [(at, "b:80" if at >= back + 3 and round(at * 10) % 3 == 0 else "a:80") for at in moments]


@pytest.mark.parametrize(("until_s", "pieces"), [(2.0, 0), (3.0, 1), (8.9, 2), (9.0, 3), (40.0, 6)])
def test_a_piece_that_the_end_cuts_off_is_no_share(until_s: float, pieces: int) -> None:
    found = shares(log(until_s), "b", 1000.0)
    assert len(found) == pieces
    assert found[:1] == [0.0][:pieces]
    assert all(0.3 <= share <= 0.37 for share in found[1:])


def test_without_answers_there_are_no_shares() -> None:
    assert shares([], "b", 1000.0) == []


def test_a_server_may_end_its_connection() -> None:
    assert head(b"HTTP/1.1 200 OK\r\nContent-Length: 7\r\nConnection: keep-alive\r\n\r\n") == (200, 7, True)
    assert head(b"HTTP/1.1 503 No\r\nConnection: close\r\n\r\n") == (503, 0, False)
