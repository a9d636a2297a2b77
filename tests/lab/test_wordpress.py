"""WordPress on three servers, as the example has it: one dies while people read, write and upload."""

import json
import re
import shutil
import ssl
import struct
import time
import zlib
from collections.abc import Iterator
from http.cookiejar import CookieJar
from pathlib import Path
from threading import Thread
from typing import Any
from urllib.parse import urlencode
from urllib.request import HTTPCookieProcessor, HTTPSHandler, Request, build_opener

import pytest

from lab.cluster import IGNORED, ROOT, LabCluster, lab_cluster, leaders
from lab.figures import Measured
from lab.visitors import visitors

pytestmark = [pytest.mark.lab, pytest.mark.long]

# Half of the time the machine is off: until others serve, and after that.
UPLOADS_FOR_S = 30.0


class Editor:
    """Somebody who is logged in and writes."""

    def __init__(self, url: str, authority: Path, password: str) -> None:
        self.url = url
        secure = HTTPSHandler(context=ssl.create_default_context(cafile=authority))
        self._browser = build_opener(secure, HTTPCookieProcessor(CookieJar()))
        self.ask("/wp-login.php")
        login = {"log": "admin", "pwd": password, "redirect_to": f"{url}/wp-admin/", "testcookie": 1}
        self.ask("/wp-login.php", urlencode(login).encode())
        self._nonce = self.ask("/wp-admin/admin-ajax.php?action=rest-nonce").decode()

    def ask(self, path: str, data: bytes | None = None, **headers: str) -> bytes:
        """Return the body of an answer; raises HTTPError for another status than 200."""
        named = {name.replace("_", "-"): text for name, text in headers.items()}
        answer: bytes = self._browser.open(Request(f"{self.url}{path}", data, named), timeout=60).read()
        return answer

    def is_logged_in(self) -> bool:
        """Tell whether WordPress still knows who asks."""
        return b"wp-admin-bar" in self.ask("/wp-admin/")

    def upload(self, name: str, picture: bytes) -> str:
        """Upload a picture; return its path on the site."""
        found = self._send("media", picture, "image/png", Content_Disposition=f'attachment; filename="{name}"')
        return str(found["source_url"]).removeprefix(self.url)

    def write(self, text: str) -> int:
        """Keep a half-written post; return its number."""
        draft = json.dumps({"title": "Later", "content": text, "status": "draft"}).encode()
        return int(self._send("posts", draft, "application/json")["id"])

    def _send(self, kind: str, data: bytes, content: str, **headers: str) -> dict[str, Any]:
        path = f"/index.php?rest_route=/wp/v2/{kind}"
        answer: dict[str, Any] = json.loads(
            self.ask(path, data, Content_Type=content, X_WP_Nonce=self._nonce, **headers)
        )
        return answer


def picture(number: int) -> bytes:
    """Return a small PNG that no other number has."""

    def chunk(kind: bytes, data: bytes) -> bytes:
        return struct.pack(">I", len(data)) + kind + data + struct.pack(">I", zlib.crc32(kind + data))

    rows = b"".join(b"\0" + bytes([number % 256, number // 256, row]) * 16 for row in range(16))
    size = struct.pack(">IIBBBBB", 16, 16, 8, 2, 0, 0, 0)
    return b"\x89PNG\r\n\x1a\n" + chunk(b"IHDR", size) + chunk(b"IDAT", zlib.compress(rows)) + chunk(b"IEND", b"")


@pytest.fixture
def blog(tmp_path: Path) -> Iterator[LabCluster]:
    """The example, in a network of its own."""
    whole = ROOT / "examples/wordpress"
    shutil.copytree(whole / "site", tmp_path / "site", ignore=IGNORED)
    spec = (whole / "cluster.yaml").read_text().replace("10.77.0.", "10.80.7.").replace("name: blog", "name: press")
    with lab_cluster(tmp_path, spec) as made:
        made.holdfast("apply", "-y", timeout_s=900)
        yield made


def test_readers_and_editors_of_wordpress_hardly_notice_that_a_server_dies(
    blog: LabCluster, measured: Measured
) -> None:
    status = blog.healthy()
    holder, (writer,) = status["vip_holder"], leaders(status, "galera")
    # Who waits for an answer of a dead edge host waits for his browser's own time limit, as everywhere.
    writer = next(host for host in blog.hosts if host not in (holder, writer))
    with visitors(blog.vip, blog.vip, blog.authority, per_s=10.0) as answers:
        blog.holdfast("switchover", "--to", writer, "-y")
    measured("pages during a switchover", dict(answers))
    assert set(answers) == {"HTTP/1.1 200 OK"}
    environment = blog.inside("a", "cat", "/etc/holdfast/app.env")
    password = re.search(r'^ADMIN_PASSWORD="?(\w+)', environment, re.MULTILINE)
    assert password
    editor = Editor(f"https://{blog.vip}", blog.authority, password[1])
    draft = editor.write("Half a sentence")
    uploads: dict[str, bytes] = {}
    cut = Thread(target=blog.power, args=("off", writer))
    with blog.running("load", "-y") as load, visitors(blog.vip, blog.vip, blog.authority, per_s=10.0) as answers:
        assert any("a second:" in line for line in load.stderr or ()), "the load has begun"
        longest_s, until_s = 0.0, time.monotonic() + UPLOADS_FOR_S
        while (begun_s := time.monotonic()) < until_s:
            own = picture(len(uploads))
            uploads[editor.upload(f"{len(uploads)}.png", own)] = own
            longest_s = max(longest_s, time.monotonic() - begun_s)
            if len(uploads) == 1:
                assert load.poll() is None
                cut.start()
        print(load.communicate()[1])
    cut.join()
    failed = answers.total() - answers["HTTP/1.1 200 OK"]
    measured("uploads while a server died", len(uploads))
    # `holdfast load` overloads the machines on purpose. The bound for uploads is in `test_shared_folders.py`.
    measured("the longest wait of one (s)", longest_s)
    measured("pages that failed", f"{failed} of {answers.total()}")
    assert editor.is_logged_in()
    assert b"Half a sentence" in editor.ask(f"/wp-admin/post.php?post={draft}&action=edit")
    assert [path for path, own in uploads.items() if editor.ask(path) != own] == []
    assert failed <= answers.total() / 100, answers
