"""Ending cached copies. tests/lab/test_transparency.py shows that nginx reads the changed files as they are meant."""

import itertools
import time

import pytest

from holdfast.common.errors import UsageError
from holdfast.engines.edge.nginx.service.cache import HEAD, KNOWN_FORMAT, WITHDRAWN, expire, matches, purge
from holdfast.features.purge.steps import path_of

DAY_S = 86400
NUMBERS = itertools.count()


def store(folder, key, fresh_for_s=DAY_S, file_format=KNOWN_FORMAT):
    path = folder / "a/bc" / str(next(NUMBERS))
    path.parent.mkdir(parents=True, exist_ok=True)
    head = HEAD.pack(file_format, int(time.time()) + fresh_for_s).ljust(336, b"\0")
    path.write_bytes(head + f"\nKEY: {key}\nHTTP/1.1 200 OK\r\n\r\nbody".encode())
    return path


def state(path):
    head = path.read_bytes()[: HEAD.size]
    return "withdrawn" if head == WITHDRAWN else "fresh" if HEAD.unpack(head)[1] >= int(time.time()) else "stale"


def test_a_release_makes_copies_stale_and_ends_old_ones(tmp_path):
    key = "hashed |app https://shop.example/a.4f2a.js"
    copies = (
        store(tmp_path, key),
        store(tmp_path, key, -DAY_S),
        store(tmp_path, key, -8 * DAY_S),
        store(tmp_path, key, file_format=6),
        store(tmp_path, "|app-blog https://blog.example/a.js"),
        store(tmp_path, "plain |app https://shop.example/a.js"),
    )
    expire(tmp_path, "app", 7 * DAY_S)
    assert list(map(state, copies)) == ["stale", "stale", "withdrawn", "withdrawn", "fresh", "withdrawn"]
    assert all(path.read_bytes().endswith(b"body") for path in copies)


def test_a_purge_finds_every_variant_of_a_file_once(tmp_path):
    keys = ("|app https://a.example/a.js?v=1", "https://x.example|app http://b.example//a.js")
    copies = [store(tmp_path, key) for key in (*keys, "Mozilla\nde\n\n\n\napp https://a.example/%61.js")]
    other = store(tmp_path, "|app https://a.example/a.json")
    (tmp_path / "a/bc/empty").touch()
    assert purge(tmp_path, "app", ["/a.js"]) == 3
    assert {state(path) for path in copies} == {"withdrawn"}
    assert state(other) == "fresh"
    assert purge(tmp_path, "app") == 1


@pytest.mark.parametrize(
    ("copied", "path", "expected"),
    [
        ("/static/a/b.js", "/static/*", True),
        ("/static/", "/static/*", True),
        ("/static2/b.js", "/static/*", False),
        ("/static/app.4f.js", "/static/app.*", True),
        ("/caf%C3%A9/[1].png", "/café/[1].png", True),
        ("/blog/", "/blog", True),
        ("/a.js", "/", False),
    ],
)
def test_paths_match_as_the_user_means_them(copied, path, expected):
    assert matches(copied, path) == expected


def test_a_url_is_as_good_as_its_path():
    addresses = ("https://shop.example/a.js?v=2", "/a.js?from=https://x/y", "https://shop.example")
    assert list(map(path_of, addresses)) == ["/a.js", "/a.js", "/"]
    for address in ("a.js", "shop.example/a.js", "https://", ""):
        with pytest.raises(UsageError, match="neither a URL nor a path"):
            path_of(address)
