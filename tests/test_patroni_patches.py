"""The run-time patches to Patroni: each is applied only if it fits, and `status` says what is lost otherwise."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from holdfast.components.postgres.readings import read_postgres
from holdfast.model.probes import Output, State
from holdfast.model.templates import program
from holdfast.model.warnings import Code

# What the patches touch, with the names and signatures of Patroni 4.0.7 and 4.1.4.
API = """
from http.server import BaseHTTPRequestHandler
class RestApiHandler(BaseHTTPRequestHandler):
    pass
class RestApiServer:
    def __init__(self, options):
        self.__ssl_options, self._received_new_cert, self.socket, self.serial = options, False, None, None
    def get_certificate_serial_number(self):
        return self.__ssl_options["certfile"]
    def reload_local_certificate(self):
        self._received_new_cert = self.serial != (found := self.get_certificate_serial_number())
        self.serial = found
    def reload_config(self, config):
        self.reloaded, self._received_new_cert = self._received_new_cert, False
"""
DCS = """
class StoreClient:
    def _ensure_version_prefix(self, base_uri, **kwargs):
        self.version_prefix, self._cluster_version = "asked", ()
"""
# Prints the effects of the patches that it finds.
PATRONI = """
import os, pathlib
from patroni import api
from patroni.dcs import store
assert "PYTHONPATH" not in os.environ
client, server = store.StoreClient(), api.RestApiServer({"certfile": "own.crt", "cafile": "ca.crt"})
for name in dir(client):
    if name.startswith("_ensure"):
        getattr(client, name)("https://dcs")
for authority in ("old", "new"):
    pathlib.Path("own.crt").write_text("the same")
    pathlib.Path("ca.crt").write_text(authority)
    server.reload_config({})
effects = {"nodelay": api.RestApiHandler.disable_nagle_algorithm, "gateway": client.version_prefix == "/v3"}
print(*(name for name, found in (effects | {"reload": server.reloaded}).items() if found))
"""
LEADER = '{"state": "running", "role": "primary"}\n{}\n'


def start(folder: Path, old: str = "", new: str = "") -> tuple[set[str], str]:
    """Start a Patroni in which a text is replaced; return the patches in effect, and what the probe would read."""
    texts = {
        "lib/sitecustomize.py": program("holdfast.components.postgres", "sitecustomize"),
        "lib/patroni/api.py": API.replace(old, new),
        "lib/patroni/dcs/store.py": DCS.replace(old, new),
        "bin/patroni": PATRONI,
    }
    for name, text in texts.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)
    report = folder / "unpatched.json"
    told = {"PYTHONPATH": folder / "lib", "DCS_PROTOCOL": "store", "DCS_GATEWAY": "/v3", "UNPATCHED_FILE": report}
    env = {"PATH": os.environ["PATH"]} | {name: str(each) for name, each in told.items()}
    done = subprocess.run(
        [sys.executable, folder / "bin/patroni"], capture_output=True, text=True, env=env, cwd=folder
    )
    assert done.returncode == 0, done.stderr
    return set(done.stdout.split()), report.read_text() if report.exists() else ""


def test_all_patches_fit_the_known_patroni(tmp_path: Path) -> None:
    assert start(tmp_path) == ({"nodelay", "gateway", "reload"}, "")
    assert not read_postgres(Output(0, LEADER)).warnings


@pytest.mark.parametrize(
    ("old", "new", "lost", "words"),
    [
        ("_ensure_version_prefix", "_ensure_prefix", "gateway", "a new cluster cannot start"),
        ("base_uri, **kwargs", "uri, retry=None", "gateway", "takes (uri, retry)"),
        ("_cluster_version", "_version", "gateway", "no longer uses _cluster_version"),
        ("__ssl_options", "__tls", "reload", "may need a restart"),
        ("reload_local_certificate", "reload_certificate", "reload", "reload_local_certificate"),
        ("self, config", "self, config, force=False", "reload", "takes (config, force)"),
        ("    pass", "    def setup(self): pass", "nodelay", "40 ms longer"),
    ],
)
def test_patroni_starts_without_a_patch_that_does_not_fit(
    old: str, new: str, lost: str, words: str, tmp_path: Path
) -> None:
    applied, report = start(tmp_path, old, new)
    assert applied == {"nodelay", "gateway", "reload"} - {lost}
    reading = read_postgres(Output(0, LEADER + report))
    assert (reading.state, reading.role) == (State.OK, "leader")
    assert words in reading.warnings[Code.ENGINE_PATCH_SKIPPED]
