"""With default settings, an application's folders lose no update, no upload and no database, and leak nothing."""

import subprocess
import tarfile
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from datetime import UTC, datetime
from pathlib import Path

import pytest

from holdfast.config.options.folders import first_container_id
from holdfast.features.app_import.transfer import SLOW_COPY_NOTICE
from tests.support import sqlite_ledger
from tests.support.lab.cluster import LabCluster, own_cluster
from tests.support.lab.hosting import as_user

pytestmark = [pytest.mark.lab, pytest.mark.long]

SPEC = """\
name: safefiles
hosts: {a: 10.163.0.11, b: 10.163.0.12, c: 10.163.0.13}
layers:
  edge: {hosts: [a]}
  app: {source: hosted, php: ., domains: [shop.test], packages: [busybox-static], local_sessions: true,
        files: [uploads, data, leaflets, media], local: [media], public: [leaflets]}
  notes: {kind: app, hosts: [a], source: hosted, php: ., domains: [notes.test], files: [data], local: [data]}
  box: {kind: app, hosts: [a], domains: [box.test], source: box, image: Containerfile, port: 3000,
        volumes: {/data: local}}
  uploads: {kind: files}
  backup: {}
"""
CONTAINERFILE = (
    'FROM scratch\nCOPY busybox /\nCOPY Containerfile /healthz\nCMD ["/busybox", "httpd", "-f", "-p", "3000"]'
)
NOTES, VOLUME = "/var/lib/app-notes/data", "/var/lib/holdfast-volumes/box++data/files"
# Unlike a PHP script, a daemon keeps its file open between the locks.
COUNT_IN_OPEN_FILE = """
import fcntl, os
file = os.open("/var/lib/app/uploads/daemon", os.O_RDWR | os.O_CREAT)
for _ in range(8):
    fcntl.flock(file, fcntl.LOCK_EX)
    count = int(os.pread(file, 9, 0) or 0) + 1
    os.pwrite(file, b"%9d" % count, 0)
    fcntl.flock(file, fcntl.LOCK_UN)
    print(count)
"""


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LabCluster]:
    with own_cluster(tmp_path_factory, "safefiles", SPEC, "hosted", write_source=write_sources) as made:
        busybox = made.folder / "box/busybox"
        busybox.write_bytes(subprocess.check_output(made.lab.shell_argv("a", ("cat", "/bin/busybox"))))
        busybox.chmod(0o755)
        made.holdfast("apply", "-y", timeout_s=600)
        yield made


def write_sources(folder: Path) -> None:
    (folder / "box").mkdir(exist_ok=True)
    (folder / "box/Containerfile").write_text(CONTAINERFILE)
    for name, target in {"en": ".", "alias": "data"}.items():
        (folder / "hosted" / name).unlink(missing_ok=True)
        (folder / "hosted" / name).symlink_to(target)


def fetch(cluster: LabCluster, host: str, *paths: str) -> list[str]:
    """Return the bodies with which one host's PHP site answers, in turn."""
    urls = (f"http://{cluster.design.spec.host(host).address}:8000/{path}" for path in paths)
    return cluster.inside(host, "curl", "-s", "-H", "X-Request-ID: 1", "-w", "\\t", *urls).split("\t")[:-1]


def write(cluster: LabCluster, host: str, path: str, text: str) -> None:
    cluster.inside(host, *as_user("app"), "tee", f"/var/lib/app/{path}", stdin=text)


def apply_fails(cluster: LabCluster) -> str:
    done = cluster.holdfast("apply", "-y", expect=None, timeout_s=600)
    assert done.returncode
    return done.stdout + done.stderr


def test_no_update_under_a_lock_is_lost(cluster: LabCluster) -> None:
    def count_in_daemon(host: str) -> list[str]:
        return cluster.inside(host, *as_user("app"), "python3", "-c", COUNT_IN_OPEN_FILE).split()

    for count in (lambda host: fetch(cluster, host, *["count"] * 40), count_in_daemon):
        with ThreadPoolExecutor() as pool:
            counts = sorted(int(text) for answers in pool.map(count, cluster.hosts) for text in answers)
        print(f"{len(counts)} increments gave {len(set(counts))} different counts")
        assert counts == list(range(counts[0], counts[0] + len(counts)))


def test_only_folders_for_visitors_are_served(cluster: LabCluster) -> None:
    for folder in ("uploads", "leaflets", "data"):
        write(cluster, "a", f"{folder}/a.txt", "content")
    assert fetch(cluster, "b", "uploads/a.txt", "leaflets/a.txt", "en/uploads/a.txt") == ["content"] * 3
    write(cluster, "a", "data/.htaccess", "Require all granted")
    for folder in ("data", "en/data", "en/en/data", "alias", "en/alias", "/data", "%64ata"):
        assert "403 Forbidden" in fetch(cluster, "b", f"{folder}/a.txt")[0], folder


@contextmanager
def databases_in_use(cluster: LabCluster) -> Iterator[None]:
    """Keep writing to two databases of a PHP site, and to one of a container's unprivileged user."""
    user_id = first_container_id(cluster.design.spec.layers["box"]) + 1000
    as_container_user = ("setpriv", f"--reuid={user_id}", f"--regid={user_id}", "--clear-groups")
    # The container sees its volume at another path, whose parents it can enter.
    mount = f'mount --bind {VOLUME} /mnt; install -d -o {user_id} -g {user_id} -m 700 /mnt/own; exec "$@"'
    writers = (
        (as_user("app-notes"), f"{NOTES}/wal [1]*.db", "wal"),
        (as_user("app-notes"), f"{NOTES}/plain", "delete"),
        (("unshare", "--mount", "sh", "-ec", mount, "-", *as_container_user), "/mnt/own/store", "wal"),
    )
    source = Path(sqlite_ledger.__file__).read_text()
    with ExitStack() as stack:
        for prefix, path, journal_mode in writers:
            argv = cluster.lab.shell_argv("a", (*prefix, "python3", "-c", source, path, journal_mode))
            writer = stack.enter_context(subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE))
            assert writer.stdout
            assert writer.stdout.readline() == b"ready\n"
        yield


def test_local_sqlite_is_backed_up_and_exported_under_writes(cluster: LabCluster, tmp_path: Path) -> None:
    cluster.inside("a", *as_user("app-notes"), "ln", "-s", f"{VOLUME}/own", f"{NOTES}/link")
    with databases_in_use(cluster):
        cluster.holdfast("backup", "run", "-y", timeout_s=600)
        for layer in ("notes", "box"):
            cluster.holdfast("app", "export", str(tmp_path / layer), "--app", layer)
    moment = datetime.now(UTC).isoformat()
    assert cluster.inside("a", "ls", "/var/cache/holdfast-sqlite") == ""
    for layer, names in {"notes": ["plain", "wal [1]*.db"], "box": ["store"]}.items():
        with tarfile.open(tmp_path / layer / "files.tar.gz") as archive:
            members = [member for member in archive if member.isfile()]
            archive.extractall(tmp_path / layer, members, filter="data")
        assert sorted(Path(member.name).name for member in members) == names
        assert all(sqlite_ledger.is_consistent(tmp_path / layer / member.name) for member in members)
    assert members[0].uid == 1000

    paths = {"notes": (f"{NOTES}/plain", f"{NOTES}/wal [1]*.db"), "box": (f"{VOLUME}/own/store",)}
    for layer, databases in paths.items():
        owners = cluster.inside("a", "stat", "--format=%u:%g %a", *databases)
        assert "is stopped" in cluster.holdfast("restore", "--layer", layer, "--to", moment, "-y").stderr
        assert cluster.inside("a", "stat", "--format=%u:%g %a", *databases) == owners
        for database in databases:
            (tmp_path / "restored").write_bytes(
                subprocess.check_output(cluster.lab.shell_argv("a", ("cat", database)))
            )
            assert sqlite_ledger.is_consistent(tmp_path / "restored")
    assert cluster.inside("a", "find", NOTES, VOLUME, "-name", "*-wal", "-o", "-name", "*-journal") == ""


def test_sqlite_that_appears_in_a_shared_folder_is_refused(cluster: LabCluster) -> None:
    write(cluster, "a", "data/store", "SQLite format 3".ljust(4096, "\0"))
    try:
        cluster.inside("a", "systemctl", "start", "app-sqlite")
        assert "will damage SQLite" not in str(cluster.status()), "so far it is like an upload"
        write(cluster, "a", "data/store", "SQLite format 3".ljust(8192, "\0"))
        cluster.inside("a", "systemctl", "start", "app-sqlite")
        assert "will damage SQLite (data/store)" in str(cluster.status())
        assert "would damage the SQLite database data/store" in apply_fails(cluster)
        assert fetch(cluster, "a", "") == ["home"]
    finally:
        cluster.inside("a", "rm", "/var/lib/app/data/store")
    cluster.holdfast("apply", "-y")


def test_a_brick_needs_ext4_and_a_known_format(cluster: LabCluster, tmp_path: Path) -> None:
    script = "mount -t tmpfs tmpfs /var/lib/files; /usr/local/lib/holdfast/gluster-tool durable 2>&1"
    assert "on tmpfs instead of ext4" in cluster.inside("a", "unshare", "--mount", "sh", "-c", script, check=False)
    (tmp_path / "a.pdf").write_text("imported")
    done = cluster.holdfast(
        "app", "import", "--app", "app", "--files", str(tmp_path), "--into", "leaflets", "--replace", "-y"
    )
    assert SLOW_COPY_NOTICE not in done.stdout + done.stderr
    assert fetch(cluster, "c", "leaflets/a.pdf") == ["imported"]


def test_folders_that_differ_are_joined_only_by_choice(cluster: LabCluster) -> None:
    for host in cluster.hosts:
        for name, text in {"same": "same", host: host, "logo": host}.items():
            write(cluster, host, f"media/{name}", text)
    cluster.holdfast("backup", "run", "-y", timeout_s=600)
    cluster.edit("local: [media], ", "")
    assert "keep_newer_files" in apply_fails(cluster)
    assert [fetch(cluster, host, "media/logo")[0] for host in cluster.hosts] == cluster.hosts
    cluster.edit("public: [leaflets]", "public: [leaflets], keep_newer_files: true")
    cluster.holdfast("apply", "-y", timeout_s=600)
    for host in cluster.hosts:
        assert fetch(cluster, host, "media/a", "media/b", "media/c", "media/logo") == ["a", "b", "c", "c"]
        assert cluster.inside(host, "cat", "/var/lib/app/media.before-sharing/logo") == host
    cluster.ready()
