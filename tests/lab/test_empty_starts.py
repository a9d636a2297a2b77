"""An edit that would leave data behind is refused, the way that it names works, and stray data is reported."""

import subprocess
import tarfile
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from holdfast.engines.app.service.stray_data import STARTUP_S
from tests.support.lab.cluster import LabCluster, own_cluster

pytestmark = [pytest.mark.lab, pytest.mark.long]

SPEC = """\
name: empty
hosts: {a: 10.163.7.11, b: 10.163.7.12}
patch: {every: never}
layers:
  edge: {hosts: [a]}
  notes: {kind: app, hosts: [a], source: notes, command: 'gunicorn --bind $HOST:$PORT wsgi', domains: [notes.test],
          packages: [gunicorn, busybox-static], files: [data, uploads], local: [data, uploads]}
  box: {kind: app, hosts: [a], domains: [box.test], source: box, image: Containerfile, port: 3000, database: none}
  database: {hosts: [a]}
  backup: false
"""
CONTAINERFILE = (
    'FROM scratch\nCOPY busybox /\nCOPY Containerfile /healthz\nCMD ["/busybox", "httpd", "-f", "-p", "3000"]'
)
# /add stores a note in SQLite, /list shows all, /put/PATH writes a file, and /get/PATH shows it.
WSGI = """
import os, pathlib, sqlite3

def application(environ, start_response):
    home, (verb, _, path) = pathlib.Path(os.environ["STATE_DIRECTORY"]), environ["PATH_INFO"][1:].partition("/")
    text = ""
    if verb in ("add", "list"):
        with sqlite3.connect(home / "data/notes.db") as database:
            database.execute("CREATE TABLE IF NOT EXISTS notes (text)")
            if verb == "add":
                database.execute("INSERT INTO notes VALUES (?)", (path,))
            text = " ".join(row[0] for row in database.execute("SELECT text FROM notes"))
    elif verb == "put":
        (home / path).parent.mkdir(exist_ok=True)
        (home / path).write_text("content")
    elif verb == "get":
        text = (home / path).read_text()
    start_response("200 OK", [])
    return [text.encode()]
"""


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LabCluster]:
    with own_cluster(tmp_path_factory, "empty", SPEC, write_source=write_sources) as made:
        busybox = made.folder / "box/busybox"
        busybox.write_bytes(subprocess.check_output(made.lab.shell_argv("a", ("cat", "/bin/busybox"))))
        busybox.chmod(0o755)
        made.holdfast("apply", "-y", timeout_s=600)
        yield made


def write_sources(folder: Path) -> None:
    for name, text in {"box/Containerfile": CONTAINERFILE, "notes/wsgi.py": WSGI}.items():
        (folder / name).parent.mkdir(exist_ok=True)
        (folder / name).write_text(text)


def fetch(cluster: LabCluster, path: str) -> str:
    return cluster.inside(
        "a", "curl", "-fsSk", "--resolve", "notes.test:443:10.163.7.11", f"https://notes.test/{path}"
    )


def sql(cluster: LabCluster, layer: str, statement: str) -> str:
    psql = ("runuser", "-u", "postgres", "--", "psql", "-XqAt", f"app_{layer}")
    return cluster.inside("a", *psql, "-c", f"SET ROLE app_{layer}", "-c", statement).strip()


def test_data_follows_a_new_name_host_and_folder(cluster: LabCluster, tmp_path: Path) -> None:
    fetch(cluster, "add/first")
    fetch(cluster, "put/uploads/photo.jpg")
    sql(cluster, "notes", "CREATE TABLE orders AS SELECT 42 AS id")
    cluster.holdfast("app", "export", str(tmp_path / "saved"), "--app", "notes")
    cluster.edit("notes: {kind: app, hosts: [a]", "memo: {kind: app, hosts: [b]")
    cluster.edit("files: [data, uploads], local: [data, uploads]", "files: [data, media], local: [data, media]")
    line = cluster.accept_empty_start("memo")
    print(line)
    assert line
    cluster.holdfast("apply", "-y", timeout_s=600)
    cluster.edit(f"{line}, ", "")
    assert fetch(cluster, "list") == ""
    dump, archive = tmp_path / "saved/database.sql.gz", tmp_path / "saved/files.tar.gz"
    with tarfile.open(archive) as files:
        files.extractall(tmp_path, filter="data")
    options = ("--app", "memo", "--replace", "-y")
    cluster.holdfast("app", "import", str(dump), "--files", str(tmp_path / "data"), "--into", "data", *options)
    cluster.holdfast("app", "import", "--files", str(tmp_path / "uploads"), "--into", "media", *options)
    assert (fetch(cluster, "list"), fetch(cluster, "get/media/photo.jpg")) == ("first", "content")
    assert sql(cluster, "memo", "SELECT id FROM orders") == "42"
    cluster.edit("memo: {kind: app, hosts: [b]", "memo: {kind: app, hosts: [a]")
    refusal = cluster.holdfast("plan", expect=1).stderr
    cluster.edit("memo: {kind: app, hosts: [a]", "memo: {kind: app, hosts: [b]")
    assert "/var/lib/app-memo/data@b" in refusal


def test_stray_data_degrades_the_status_until_it_is_named(cluster: LabCluster) -> None:
    (layer,) = (each for each in cluster.design.spec.of_kind("app") if each.name != "box")
    host, name = layer.hosts[0], f"app-{layer.name}"

    def search() -> None:
        """Make all files old, and search without waiting for the timers."""
        cluster.inside(host, "find", f"/var/lib/{name}", "-type", "f", "-exec", "touch", "-d", "-1hour", "{}", "+")
        cluster.inside(host, "systemctl", "start", f"{name}-stray-data.service")
        cluster.inside("a", "systemctl", "start", "app-box-stray-data.service")

    fetch(cluster, "put/cache/page.html")
    search()
    cluster.healthy()
    started_s = int(cluster.inside("a", "podman", "inspect", "--format={{.State.StartedAt.Unix}}", "app-box"))
    time.sleep(max(0, started_s + STARTUP_S + 2 - time.time()))
    fetch(cluster, "put/invoices/1.pdf")
    upload = "/busybox mkdir /photos && echo x > /photos/1.jpg && /busybox touch -t 202001010000 /photos/1.jpg"
    cluster.inside("a", "podman", "exec", "app-box", "/busybox", "sh", "-c", upload)
    search()
    text = " ".join(cluster.holdfast("status", expect=3).stdout.split())
    print(text)
    assert f"'/var/lib/{name}/invoices'" in text
    assert "'/photos'" in text
    for machine, unit in ((host, name), ("a", "app-box")):
        print(cluster.inside(machine, "bash", "-c", f"(time /usr/local/lib/holdfast/{unit}-stray-data) 2>&1"))
    cluster.edit("source: notes,", "source: notes, scratch: [invoices],")
    cluster.edit("source: box,", "source: box, scratch: [/photos],")
    cluster.holdfast("apply", "-y", timeout_s=600)
    cluster.healthy(within_s=60)
