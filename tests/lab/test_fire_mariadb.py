"""The same fire without PostgreSQL: MariaDB and shared uploads come back, and nobody is shown an empty site."""

import json
import shutil
import ssl
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from http.client import HTTPException
from threading import Event, Thread
from urllib.request import urlopen

import pytest

from holdfast.components.galera.names import tool
from holdfast.components.restic.build import PROGRAM
from holdfast.lab.plan import gateway
from holdfast.lab.processes import directory
from holdfast.runner.vault import Vault
from lab.cluster import LabCluster, own_cluster
from lab.measurements import Measured
from lab.storage import sftp_storage

pytestmark = [pytest.mark.lab, pytest.mark.long]

SPEC = """\
name: ashes
hosts: {a: 10.86.9.11, b: 10.86.9.12, c: 10.86.9.13}
layers:
  edge: {vip: 10.86.9.100}
  album: {kind: app, source: album, command: python3 album.py, packages: [python3-pymysql], files: [uploads]}
  database: {engine: galera}
  uploads: {kind: files}
  backup: {}
"""
# Asks the application on this very host, and again after an error, as a visitor would. Arguments: path, options.
ASK = """
. /etc/holdfast/app-album.env
path=$1; shift
curl --silent --show-error --fail --max-time 20 --retry 30 --retry-delay 1 --retry-max-time 30 --retry-all-errors \
    "$@" "http://$HOST:$PORT/$path"
"""
# The log and the state are each sent twice a minute.
SENT_WITHIN_S = 120.0


def sql(site: LabCluster, text: str) -> str:
    return site.inside(site.leader("galera"), "mariadb", "--batch", "--skip-column-names", "--execute", text).strip()


def upload(site: LabCluster, host: str, name: str) -> dict[str, str]:
    site.inside(host, "sh", "-c", ASK, "ask", name, "--request", "PUT", "--data", f"came through {host}")
    return {name: f"came through {host}"}


def wait_until(what: str, is_so: Callable[[], bool]) -> None:
    end_s = time.monotonic() + SENT_WITHIN_S
    while not is_so():
        assert time.monotonic() < end_s, f"waited in vain until {what}"
        time.sleep(1)


def has_log(site: LabCluster, number: int) -> bool:
    """Tell whether the storage has the log up to a transaction."""
    (place,) = json.loads(site.inside("a", PROGRAM, "kept", "galera"))
    return any(int(each["words"].get("upto", 0)) >= number for each in place["kept"])


def has_state(site: LabCluster) -> bool:
    return any(each["facts"].get("state") == "sent" for each in site.status()["members"])


def burn(site: LabCluster) -> None:
    """Leave empty machines, and of the operator's folder only what belongs to the lab."""
    site.power("off", *site.hosts)
    for host in site.hosts:
        shutil.rmtree(directory(site.lab.plan.name, host))
    for path in (site.folder / ".holdfast").iterdir():
        if path.name not in ("ssh", "lab.json"):
            shutil.rmtree(path) if path.is_dir() else path.unlink()
    site.holdfast("lab", "up", timeout_s=400)


def apply_and(site: LabCluster, act: Callable[[], None], at: str, expect: int = 0) -> str:
    """Apply the file, and do something as soon as some words are said; return all that was said."""
    said = ""
    with site.running("apply", "-y") as process:
        assert process.stderr
        for line in process.stderr:
            said += line
            if at in line:
                act()
        site.refuse_secrets(said, "apply")
        assert (process.wait(), at in said) == (expect, True), said
    return said


@contextmanager
def visitor(url: str, trusted: ssl.SSLContext) -> Iterator[list[object]]:
    """Ask for a page again and again while the block runs; yields all that was shown without an error."""
    shown: list[object] = []
    over = Event()

    def stay() -> None:
        while not over.wait(0.2):
            with suppress(OSError, HTTPException), urlopen(url, timeout=3, context=trusted) as page:
                shown.append(json.load(page))

    thread = Thread(target=stay)
    thread.start()
    try:
        yield shown
    finally:
        over.set()
        thread.join()


def test_the_file_the_recovery_key_and_the_storage_bring_everything_back(
    tmp_path_factory: pytest.TempPathFactory, measured: Measured, monkeypatch: pytest.MonkeyPatch
) -> None:
    silent = Event()
    with (
        own_cluster(tmp_path_factory, "ashes", SPEC, "album") as site,
        sftp_storage(gateway(site.lab.plan), site.folder / "storage", site.folder, silent) as place,
    ):
        site.edit("backup: {}", f"backup: {{to: [{place}]}}")
        assert "comes from its backups" not in site.holdfast("apply", "-y", timeout_s=900).stderr
        kept = upload(site, "a", "first") | upload(site, "b", "second") | upload(site, "c", "third")
        site.holdfast("backup", "run", "-y")
        # Only the log has this one.
        sql(site, "CREATE TABLE app_album.late (id INT PRIMARY KEY); INSERT INTO app_album.late VALUES (7)")
        last = json.loads(site.inside(site.leader("galera"), *tool("binlog_files", "files")))[-1]["upto"]
        wait_until("the storage has the log", lambda: has_log(site, last))
        wait_until("the storage has the state", lambda: has_state(site))
        key, trusted = Vault.beside(site.file).recovery_key, ssl.create_default_context(cafile=site.authority)
        with visitor(f"https://{site.vip}/all", trusted) as shown:
            wait_until("the visitor sees the album", lambda: bool(shown))
            burn(site)
            before = len(shown)
            monkeypatch.setenv("HOLDFAST_RECOVERY_KEY", key)
            site.holdfast("join", timeout_s=400)
            # The storage goes silent between the files and the database.
            said = apply_and(site, silent.set, at="the files of album are those of", expect=1)
            assert "nobody knows whether there are backups" in said
            assert not any(each["role"] for each in site.status()["members"] if each["component"] == "galera")
            begun_s = time.monotonic()
            assert "the database comes from its backups" in apply_and(site, silent.clear, at="changing galera")
            wait_until("the visitor sees the album again", lambda: len(shown) > before)
            measured("visitors were served again after the second apply began (s)", time.monotonic() - begun_s)
        assert [each for each in shown if each != kept] == []
        assert sql(site, "SELECT id FROM app_album.late") == "7"
        kept |= upload(site, "b", "afterwards")
        for host in site.hosts:
            assert json.loads(site.inside(host, "sh", "-c", ASK, "ask", "all")) == kept
        site.healthy()
        assert site.data("plan")["changes"] == []
