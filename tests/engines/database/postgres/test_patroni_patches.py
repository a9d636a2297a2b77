"""The run-time patches to Patroni: each is applied only if it fits, and `status` says what is lost otherwise."""

import json
import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from holdfast.core.contract.probes import State
from holdfast.core.contract.templates import program_source
from holdfast.core.contract.warnings import Code
from holdfast.engines.database.postgres.readings import read_postgres
from holdfast.engines.database.postgres.service.dynamic_config import MARGINS_DUE_KEY
from tests.support import project

# What the patches touch, with the names and signatures of Patroni 4.0.7 and 4.1.4.
API = """
from http.server import BaseHTTPRequestHandler
class RestApiHandler(BaseHTTPRequestHandler):
    pass
    def get_postgresql_status(self, retry=False):
        return self.server.patroni.dcs.cluster and self.answer
    def do_GET(self, write_status_code_only=False):
        self.get_postgresql_status, self.tags, self.status.last_lsn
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
    def _check_cluster_raft_term(self, cluster_id, value):
        if value < self._raft_term:
            raise LookupError
    def _prepare_request(self, kwargs, params, method):
        self.http.urlopen
    def api_execute(self, path, method, params, timeout):
        self.machines_cache
"""
HA = """
class Ha:
    def is_healthiest_node(self):
        return self.cluster.failover, self.state_handler.is_primary
    def _run_cycle(self):
        self.cluster.config, self.dcs.set_config_value
    def fetch_node_status(self, member):
        self.patroni.request
    def _process_quorum_replication(self):
        if self.cluster:
            return
        global_config.min_synchronous_nodes, self.sync_handler.current_state.numsync.sync.active.voters
        self.set_synchronous_standby_names
"""
CONFIG = """
class Config:
    def save_cache(self):
        self._cache_needs_saving, self._cache_file, self.dynamic_configuration
"""
REQUEST = """
import json, types
class PatroniRequest(dict):
    def request(self, method, url, body=None, **kwargs):
        return types.SimpleNamespace(data=json.dumps(self[url.partition("/")[0]]))
    urlopen = request
"""
# Is shown term 2 after term 4; prints the term that it knows in the end.
LOWER_TERM = """
import threading
from patroni import request
from patroni.dcs import store
client = store.StoreClient()
vars(client).update(_raft_term=4, machines_cache="abc", http=request.PatroniRequest(ANSWERS))
try:
    client._check_cluster_raft_term("same", 2)
except LookupError:
    [each.join() for each in threading.enumerate() if each.daemon]
    print(client._raft_term)
"""
ELECTION = """
from types import SimpleNamespace as Has
from patroni import ha, request
own = ha.Ha()
own.cluster = Has(config=KNOWN == "config", failover=KNOWN == "failover")
own.state_handler = Has(is_primary=lambda: KNOWN == "leads")
own.patroni = Has(request=request.PatroniRequest(ANSWERS))
print(own.is_healthiest_node())
"""
# Prints "cleared" if a leader that waits for any replica stops waiting.
QUORUM = """
from types import SimpleNamespace as Has
from patroni import ha
ha.global_config, own = Has(min_synchronous_nodes=int(CASE == "strict")), ha.Ha()
own.cluster = Has(sync=Has(voters=["b"] if CASE == "voter" else []))
state = Has(numsync=1, sync=[], active=["b"] if CASE == "replica" else [])
handler = Has(current_state=lambda _: state, set_synchronous_standby_names=lambda *_: print("cleared"))
own.state_handler = Has(sync_handler=handler)
own._process_quorum_replication()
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
# Prints whether it is readable after each of some (start of the server, replayed LSN). The leader is at 100.
READS = """
from types import SimpleNamespace as Has
from patroni import api
cluster = Has(status=Has(last_lsn=100), config=None)
handler, patroni = object.__new__(api.RestApiHandler), Has(tags={}, dcs=Has(cluster=cluster))
handler.server = Has(patroni=patroni)
for start, lsn in ((1, 90), (1, 100), (1, 90), (2, 90)):
    handler.answer = dict(postmaster_start_time=start, replication_state="streaming", xlog={"replayed_location": lsn})
    handler.get_postgresql_status()
    print(int(patroni.tags["readable"]), end="")
"""
ROUTED = f"""{READS}
import json
for data in ({{}}, {{"{MARGINS_DUE_KEY}": 1}}):
    cluster.config, handler.answer = Has(data=data), dict(xlog={{"location": 100}})
    print(int('"xlog": {{"location"' in json.dumps(handler.get_postgresql_status())), end="")
"""
LEADER = {"status": {"state": "running", "role": "primary"}, "cluster": {}, "details": {}}


def start(folder: Path, old: str = "", new: str = "", main: str = PATRONI) -> tuple[set[str], str]:
    """Start a Patroni in which a text is replaced; return the patches in effect, and what the probe would read."""
    texts = {
        "lib/sitecustomize.py": program_source("holdfast.engines.database.postgres", "sitecustomize"),
        "lib/patroni/api.py": API.replace(old, new),
        "lib/patroni/dcs/store.py": DCS.replace(old, new),
        "lib/patroni/ha.py": HA.replace(old, new),
        "lib/patroni/config.py": CONFIG,
        "lib/patroni/request.py": REQUEST,
        "facts.json": json.dumps({"name": "a", "data": "data", "members": {"a": "a", "b": "b"}}),
        "bin/patroni": main,
    }
    for name, text in texts.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)
    report = folder / "unpatched.json"
    told = {"PYTHONPATH": folder / "lib", "DCS_PROTOCOL": "store", "DCS_GATEWAY": "/v3", "UNPATCHED_FILE": report}
    told["GUARDED_FILE"] = folder / "guarded"
    env = {"PATH": os.environ["PATH"], "FACTS_FILE": "facts.json"} | {name: str(each) for name, each in told.items()}
    done = subprocess.run(
        [sys.executable, folder / "bin/patroni"], capture_output=True, text=True, env=env, cwd=folder
    )
    assert done.returncode == 0, done.stderr
    return set(done.stdout.split()), report.read_text() if report.exists() else ""


def test_all_patches_fit_the_known_patroni(tmp_path: Path) -> None:
    assert start(tmp_path) == ({"nodelay", "gateway", "reload"}, "")
    assert not read_postgres(LEADER).warnings


@pytest.mark.slow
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
    reading = read_postgres(LEADER | {"details": json.loads(report)})
    assert (reading.state, reading.role) == (State.OK, "leader")
    assert words in reading.warnings[Code.ENGINE_PATCH_SKIPPED]


@pytest.mark.parametrize(("of_quorum", "known"), [("2", "2"), ("4", "4"), ("", "4")])
def test_only_a_quorum_lowers_the_raft_term(of_quorum: str, known: str, tmp_path: Path) -> None:
    answers = {"b": {"error": "no leader"}, "c": {"header": {"raft_term": of_quorum}} if of_quorum else {}}
    assert start(tmp_path, main=f"ANSWERS = {answers}{LOWER_TERM}") == ({known}, "")


def replica(timeline: int, lsn: int) -> dict[str, object]:
    return {"role": "replica", "timeline": timeline, "xlog": {"received_location": lsn, "replayed_location": 1}}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("other", "known", "may_lead"),
    [
        (replica(2, 50), "", True),
        (replica(2, 51), "", False),
        (replica(3, 40), "", False),
        ({"role": "primary", "timeline": 2, "xlog": {"location": 50}}, "", False),
        ({"role": "replica", "state": "starting"}, "", False),
        ({"role": "uninitialized"}, "", True),
        (None, "", False),
        *((None, each, True) for each in ("config", "failover", "leads")),
    ],
)
def test_who_may_lead_first_in_an_empty_dcs(other: object, known: str, may_lead: bool, tmp_path: Path) -> None:
    answers = {"a": replica(2, 50), "b": other}
    assert start(tmp_path, main=f"ANSWERS, KNOWN = {answers}, {known!r}{ELECTION}") == ({str(may_lead)}, "")


@pytest.mark.parametrize(("other", "may_lead"), [({"role": "uninitialized"}, True), (replica(1, 40), False)])
def test_the_only_member_with_data_needs_no_timeline(other: object, may_lead: bool, tmp_path: Path) -> None:
    answers = {"a": replica(1, 50) | {"timeline": None}, "b": other}
    assert start(tmp_path, main=f"ANSWERS, KNOWN = {answers}, ''{ELECTION}") == ({str(may_lead)}, "")


@pytest.mark.parametrize("renamed", ["fetch_node_status", "get_postgresql_status"])
def test_a_member_without_a_safety_patch_is_degraded(renamed: str, tmp_path: Path) -> None:
    _, report = start(tmp_path, renamed, "other_name")
    assert read_postgres(LEADER | {"details": json.loads(report)}).state is State.DEGRADED
    assert (tmp_path / "guarded").exists() is (renamed != "fetch_node_status")


def test_a_replica_is_readable_once_it_has_caught_up_unless_it_is_corrupt(tmp_path: Path) -> None:
    assert start(tmp_path, main=READS) == ({"0110"}, "")
    (tmp_path / "data.corrupt").touch()
    assert start(tmp_path, main=READS) == ({"0000"}, "")


@pytest.mark.parametrize("case", ["alone", "strict", "voter", "replica"])
def test_only_a_leader_that_is_alone_and_not_strict_stops_waiting(tmp_path: Path, case: str) -> None:
    assert start(tmp_path, main=f"CASE = {case!r}{QUORUM}") == ({"cleared"} if case == "alone" else set(), "")


def test_routers_pass_over_a_leader_whose_sequences_are_not_advanced_yet(tmp_path: Path) -> None:
    assert start(tmp_path, main=ROUTED) == ({"0110" + "10"}, "")


@pytest.mark.parametrize("is_guarded", [True, False])
def test_an_empty_dcs_promotes_only_with_the_election_patch(tmp_path: Path, is_guarded: bool) -> None:
    script = (project.COMPONENTS["postgres"] / "golden/usr/local/lib/holdfast/postgres-leads").read_text()
    (leader_key,) = re.findall(r"read_key (L2[^)]+)", script)
    leads, missing = '{"header":{},"kvs":[{"value":"YQ=="}]}', '{"header":{}}'
    curl = f"curl() {{ case $* in *{leader_key}*) echo '{leads}' ;; *) echo '{missing}' ;; esac; }}\n"
    if is_guarded:
        (tmp_path / "guarded").touch()
    result = subprocess.run(("sh", "-c", curl + script.replace("/run/patroni", str(tmp_path))), check=False)
    assert (result.returncode == 0) is is_guarded
