"""Commands that overlap in one folder, a rollback that fails, and a new folder that meets the servers."""

import base64
import json
import os
import pty
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from holdfast.config.load import HOST_KEYS_FILE
from holdfast.core.contract.hooks.backups import STATE_FOLDER
from holdfast.host.waiting import holds_within
from holdfast.state import sealing
from holdfast.state.copies import KEY_VARIABLE
from holdfast.state.vault import FOLDER, Vault
from tests.support.lab.cluster import LabCluster, own_cluster

pytestmark = [pytest.mark.lab, pytest.mark.long]

SPEC = """\
name: folder
hosts: {a: 10.85.19.11, b: 10.85.19.12}
layers:
  edge: {vip: 10.85.19.100}
  app: {source: site, command: python3 web.py, database: none}
  database: {hosts: [a]}
  backup: {}
"""
# The application fails, in every release, on a host that has this file. A release with notes creates it.
OUTAGE = "/var/lib/app/outage"
SITE = f"""\
import os
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

if os.path.exists("notes.txt"):
    open("{OUTAGE}", "w").close()

class Page(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(500 if os.path.exists("{OUTAGE}") else 200)
        self.send_header("Content-Length", "0")
        self.end_headers()

ThreadingHTTPServer((os.environ["HOST"], int(os.environ["PORT"])), Page).serve_forever()
"""


def write_site(folder: Path) -> None:
    (folder / "site").mkdir(exist_ok=True)
    (folder / "site/web.py").write_text(SITE)


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LabCluster]:
    with own_cluster(tmp_path_factory, "folder", SPEC, write_source=write_site) as made:
        made.holdfast("apply", "-y", timeout_s=600)
        yield made


@contextmanager
def at_its_prompt(site: LabCluster, *words: str) -> Iterator["subprocess.Popen[bytes]"]:
    """Let a command wait at its question during the block, then answer yes and wait for its end."""
    keyboard, stdin = pty.openpty()
    with subprocess.Popen(site.argv(*words), stdin=stdin, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE) as run:
        assert run.stderr
        said = b""
        while b"[y/N]" not in said:
            more = os.read(run.stderr.fileno(), 4096)
            assert more, said
            said += more
        try:
            yield run
        finally:
            os.write(keyboard, b"y\n")
            print(run.communicate(timeout=240)[1].decode())
            os.close(keyboard)
            os.close(stdin)


def sealed_copies(site: LabCluster) -> dict[str, bytes]:
    """Return the file `current` of each server and of each backup repository."""
    return {
        f"{host}:{path}": base64.b64decode(site.inside(host, "base64", path))
        for host in site.hosts
        for path in site.inside(host, "find", "/var/lib", "-path", "*/state/current").split()
    }


def wait_until_all_copies_open(site: LabCluster, key: str) -> None:
    def open_copies() -> dict[str, bool]:
        return {path: bool(sealing.open_current(key, sealed)) for path, sealed in sealed_copies(site).items()}

    assert holds_within(lambda: all(open_copies().values()), 180, interval_s=3), open_copies()
    assert len(open_copies()) > len(site.hosts), "no repository has a copy"


def test_a_secret_that_is_set_while_an_apply_waits_is_kept(site: LabCluster) -> None:
    site.edit("database: none", "database: none, secrets: [SESSION_KEY]")
    with at_its_prompt(site, "apply") as apply:
        site.holdfast("secret", "set", "PAYMENT_KEY", stdin="set beside an apply")
    assert apply.returncode == 0
    site.holdfast("join")
    site.holdfast("apply", "-y")
    assert "set beside an apply" in site.inside("b", "cat", "/etc/holdfast/app.env")


def test_the_old_recovery_key_does_not_come_back_and_a_copy_sealed_with_it_is_repaired(site: LabCluster) -> None:
    old_key = Vault.beside(site.file).recovery_key
    with at_its_prompt(site, "backup", "run") as backup:
        site.holdfast("secret", "rotate", "-y", timeout_s=900)
    new_key = Vault.beside(site.file).recovery_key
    assert backup.returncode == 1
    wait_until_all_copies_open(site, new_key)

    # Holdfast 1.1 went on, and sealed the new secrets with the old key.
    current = sealing.open_current(new_key, sealed_copies(site)[f"a:{STATE_FOLDER}/current"])
    assert current
    resealed = base64.b64encode(sealing.seal(old_key, sealing.CURRENT, current.archive)).decode()
    for host in site.hosts:
        site.inside(host, "sh", "-c", f"base64 -d > {STATE_FOLDER}/current", stdin=resealed)
    wait_until_all_copies_open(site, old_key)
    assert "former recovery key" in site.holdfast("apply", "-y").stdout
    wait_until_all_copies_open(site, new_key)


def test_a_failed_rollback_leaves_no_host_drained(site: LabCluster) -> None:
    (site.folder / "site/notes.txt").write_text("a new release")
    try:
        said = site.holdfast("release", "-y", "--timeout", "5", expect=1).stderr
    finally:
        for host in site.hosts:
            site.inside(host, "rm", "-f", OUTAGE)
    assert ("draining" in said, "going back" in said, "is live again" in said) == (True, True, False), said
    assert not site.drained()
    site.ready()


def test_a_new_folder_accepts_only_the_recorded_host_keys(
    site: LabCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert not (site.folder / HOST_KEYS_FILE).exists()
    monkeypatch.setenv(KEY_VARIABLE, Vault.beside(site.file).recovery_key)
    laptop = site.without_lab(tmp_path / "laptop", site.file.read_text() + "ssh: {key: key}\n")
    assert HOST_KEYS_FILE in laptop.holdfast("app", "restart", "-y").stderr
    shutil.copytree(laptop.folder, tmp_path / "clone", ignore=shutil.ignore_patterns(FOLDER))
    clone = LabCluster(tmp_path / "clone", laptop.spec)
    # As after a reinstallation, the servers no longer show the recorded keys.
    record = json.loads((clone.folder / HOST_KEYS_FILE).read_text())
    (clone.folder / HOST_KEYS_FILE).write_text(json.dumps(dict(zip(record, reversed(record.values()), strict=True))))
    assert "is not the one recorded" in clone.holdfast("join", expect=3).stderr
    show_fingerprint = ("ssh-keygen", "-lf", "/etc/ssh/ssh_host_ed25519_key.pub")
    clone.holdfast("join", *(f"--host-key={site.inside(host, *show_fingerprint).split()[1]}" for host in site.hosts))
    clone.holdfast("status")
