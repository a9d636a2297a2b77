"""Changes of the member list of real etcd. Its members speak plain HTTP here."""

import os
import signal
from contextlib import closing
from http.client import HTTPConnection

import pytest

from holdfast.engines.database.etcd.service import members
from holdfast.host.dcs import REQUEST_ERRORS
from holdfast.host.peers import request_json
from holdfast.host.waiting import retry_call
from tests.support.cluster_files import build_design, cluster_file
from tests.support.rig import running_rig

pytestmark = [pytest.mark.long, pytest.mark.skipif(os.geteuid() != 0, reason="a rig needs root")]

CLIENT_URLS = {"a": "http://127.0.0.1:2379", "b": "http://127.0.0.2:2379"}
PEER_URLS = {"a": "http://127.0.0.1:2380", "b": "http://127.0.0.2:2380"}


def send_request(url, path, body):
    with closing(HTTPConnection(url.removeprefix("http://"), timeout=3)) as connection:
        return request_json(connection, "POST", f"/v3{path}", body)


def start(rig, name):
    cluster = ",".join(f"{each}={url}" for each, url in PEER_URLS.items())
    clients = (f"--{option}-client-urls={CLIENT_URLS[name]}" for option in ("listen", "advertise"))
    peers = (f"--{option}-peer-urls={PEER_URLS[name]}" for option in ("listen", "initial-advertise"))
    rig.start(name, "etcd", f"--name={name}", f"--data-dir=/{name}", f"--initial-cluster={cluster}", *clients, *peers)


def test_the_last_member_starts_again_after_the_other_one_was_removed(tmp_path):
    """Nothing else writes meanwhile, as in a cluster with MariaDB."""

    def list_names():
        answer = send_request(CLIENT_URLS["b"], "/cluster/member/list", {"linearizable": True})
        return [member["name"] for member in answer["members"]]

    design = build_design(cluster_file("database: {}"))
    with running_rig(tmp_path / "rig", design, ("etcd-server",)) as rig, rig.network():
        start(rig, "a")
        start(rig, "b")
        retry_call(lambda: members.remove(send_request, CLIENT_URLS["b"], PEER_URLS["a"]), REQUEST_ERRORS, 60, 0.5)
        assert retry_call(list_names, REQUEST_ERRORS, 20, 0.5) == ["b"]
        rig.stop("a", signal.SIGKILL)
        rig.stop("b", signal.SIGKILL)
        start(rig, "b")
        assert retry_call(list_names, REQUEST_ERRORS, 20, 0.5) == ["b"]
