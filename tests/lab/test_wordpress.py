"""WordPress on three servers, as the example has it: one dies while people read, write and upload."""

import json
import os
import re
import shutil
import struct
import subprocess
import time
import zlib
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.support.lab.cluster import IGNORED, LabCluster, lab_cluster, leaders
from tests.support.lab.measurements import Measured
from tests.support.lab.shared_folders import WAIT_S
from tests.support.lab.visitors import visitors
from tests.support.lab.wordpress import Editor
from tests.support.project import ROOT

pytestmark = [pytest.mark.lab, pytest.mark.long]

# The machine is off for the last part of the uploads, and for the rest of the load.
LOAD_FOR_S, UPLOADS_FOR_S, DARK_FOR_S = 60.0, 40.0, 30.0
# Most of it is for the restarts, one server after the other.
RELEASE_S = 40.0
IN_RELEASE = 'cd "$(systemctl show --property=WorkingDirectory --value app.service)" || exit'
PACK = f"{IN_RELEASE}; tar --create --exclude=./wp-content/uploads ./*"


def picture(number: int) -> bytes:
    """Return a small PNG that no other number has."""

    def chunk(kind: bytes, data: bytes) -> bytes:
        return struct.pack(">I", len(data)) + kind + data + struct.pack(">I", zlib.crc32(kind + data))

    rows = b"".join(b"\0" + bytes([number % 256, number // 256, row]) * 16 for row in range(16))
    size = struct.pack(">IIBBBBB", 16, 16, 8, 2, 0, 0, 0)
    return b"\x89PNG\r\n\x1a\n" + chunk(b"IHDR", size) + chunk(b"IDAT", zlib.compress(rows)) + chunk(b"IEND", b"")


@pytest.fixture(scope="module")
def blog(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LabCluster]:
    """The example, in a network of its own."""
    whole, folder = ROOT / "examples/wordpress", tmp_path_factory.mktemp("press")
    shutil.copytree(whole / "site", folder / "site", ignore=IGNORED)
    spec = (whole / "cluster.yaml").read_text().replace("10.77.0.", "10.80.7.").replace("name: blog", "name: press")
    with lab_cluster(folder, spec) as made:
        made.holdfast("apply", "-y", timeout_s=900)
        yield made


def switch_over(blog: LabCluster, measured: Measured, host: str) -> None:
    with visitors(blog.vip, blog.vip, blog.authority, per_s=10.0) as answers:
        blog.holdfast("switchover", "--to", host, "-y")
    measured("pages during a switchover", dict(answers))
    assert set(answers) == {"HTTP/1.1 200 OK"}


@pytest.mark.parametrize("with_address", [False, True], ids=["the writer", "the writer with the address"])
def test_readers_and_editors_hardly_notice_that_a_server_dies(
    blog: LabCluster, measured: Measured, with_address: bool
) -> None:
    status = blog.healthy()
    holder, (former,) = status["vip_holder"], leaders(status, "galera")
    writer = holder if with_address else next(host for host in blog.hosts if host not in (holder, former))
    if writer != former:
        switch_over(blog, measured, writer)
    environment = blog.inside("a", "cat", "/etc/holdfast/app.env")
    password = re.search(r'^ADMIN_PASSWORD="?(\w+)', environment, re.MULTILINE)
    assert password
    editor = Editor(f"https://{blog.vip}", blog.authority, password[1])
    draft = editor.write("Half a sentence")
    uploads: dict[str, bytes] = {}
    cut, refused = None, list[str]()
    with ThreadPoolExecutor() as threads:
        load = threads.submit(blog.holdfast, "drill", "load", "--rate", "10", "--for", f"{LOAD_FOR_S}", "-o", "json")
        longest_s, until_s = 0.0, time.monotonic() + UPLOADS_FOR_S
        while (begun_s := time.monotonic()) < until_s:
            own = picture(len(uploads))
            try:
                uploads[editor.upload(f"{len(uploads)}.png", own)] = own
                longest_s = max(longest_s, time.monotonic() - begun_s)
            except OSError as error:
                refused.append(repr(error))
            if cut is None and begun_s > until_s - DARK_FOR_S:
                cut = threads.submit(blog.power, "off", writer)
    assert cut
    cut.result()
    seen = json.loads(load.result().stdout)["tally"]
    measured("uploads while a server died", len(uploads))
    measured("the longest wait of one (s)", longest_s)
    measured("pages", seen)
    measured("uploads that failed", refused)
    blog.power("on", writer)
    blog.ready()
    # Only one whose connection ended at the dead host may fail.
    assert len(refused) <= (1 if with_address else 0)
    assert editor.is_logged_in()
    assert b"Half a sentence" in editor.ask(f"/wp-admin/post.php?post={draft}&action=edit")
    assert [path for path, own in uploads.items() if editor.ask(path) != own] == []
    assert seen["failed"] + seen["turned_away"] <= seen["requests"] / 100, seen
    with measured.in_time():
        assert longest_s < WAIT_S


@pytest.mark.parametrize("kind", ["built", "unpacked"])
def test_of_a_large_site_only_the_changes_travel(blog: LabCluster, measured: Measured, kind: str) -> None:
    """With the example's build, and with WordPress in the folder, as from its makers' archive."""

    def release() -> float:
        begun_s = time.monotonic()
        blog.holdfast("release", "-y", timeout_s=900)
        return time.monotonic() - begun_s

    if kind == "unpacked":
        pack = blog.lab.shell_argv("a", ("sh", "-c", PACK))
        packed = subprocess.run(pack, capture_output=True, check=True).stdout
        subprocess.run(["tar", "--extract", "--skip-old-files"], input=packed, cwd=blog.folder / "site", check=True)
        blog.file.write_text(re.sub(r"(?m)^ +build(_packages)?: .*\n", "", blog.file.read_text()))
        blog.holdfast("apply", "-y")
    plugin = blog.folder / "site/wp-content/plugins/large"
    plugin.mkdir(parents=True, exist_ok=True)
    for number in range(3000):
        (plugin / f"{number}.png").write_bytes(os.urandom(105_000))
    measured("300 MiB of new files were live after (s)", release())
    (plugin / "1500.txt").write_text(kind)
    measured("one more file was live after (s)", took_s := release())
    for host in blog.hosts:
        assert blog.inside(host, "sh", "-c", f"{IN_RELEASE}; cat wp-content/plugins/large/1500.txt") == kind
    measured.computed_within(took_s, RELEASE_S)
