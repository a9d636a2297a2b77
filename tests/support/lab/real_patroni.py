"""A script for a database host: observe how the installed Patroni behaves where Holdfast patches it.

It reads the source of the patches from stdin, which may be empty, and prints the result of each of `CHECKS` as JSON.
Patroni's own classes run. Only PostgreSQL, the dcs and the other members are imitated, so no running cluster is
touched.
"""

import json
import os
import socket
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from importlib import import_module
from pathlib import Path
from typing import Any
from unittest.mock import Mock

LEADER_LSN = 100


def serve(responses: dict[str, object]) -> str:
    """Serve the JSON response for each path, which the caller may change later; return the server's URL."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            self.rfile.read(int(self.headers.get("Content-Length", 0)))
            self.send_response_only(200)
            self.end_headers()
            self.wfile.write(json.dumps(responses[self.path]).encode())

        do_POST = do_GET

    server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return f"http://127.0.0.1:{server.server_port}"


def start_api(patroni: Mock, **options: str) -> Any:
    """Start Patroni's API on a free port."""
    server = import_module("patroni.api").RestApiServer(patroni, {"listen": "127.0.0.1:0", **options})
    server.start()
    return server


def connect_to_dcs(responses: dict[str, object], cluster_version: str) -> Any:
    """Return Patroni's client for a dcs of one member."""
    url = serve(responses)
    responses["/version"] = {"etcdserver": "3.5.16", "etcdcluster": cluster_version}
    config = {"hosts": [url], "use_proxies": True, "retry_timeout": 5}
    return import_module("patroni.dcs.etcd3").Etcd3Client(config, Mock())


def create_certificate(name: str) -> None:
    """Write a new self-signed certificate NAME.crt and its key NAME.key."""
    key_options = ("-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-noenc", "-keyout", f"{name}.key")
    argv = ("openssl", "req", "-x509", *key_options, "-subj", f"/CN={name}", "-out", f"{name}.crt")
    subprocess.run(argv, check=True, capture_output=True)


def sets_tcp_nodelay() -> bool:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        socket.create_connection(listener.getsockname()).close()
        connection, address = listener.accept()
    with connection:
        import_module("patroni.api").RestApiHandler(connection, address, start_api(Mock()))
        return bool(connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY))


def uses_dcs_without_version() -> bool:
    try:
        return bool(connect_to_dcs({}, cluster_version="not_decided").version_prefix == "/v3")
    except ValueError:
        return False


def reloads_client_ca() -> bool:
    create_certificate("host")
    create_certificate("clients")
    options = {"certfile": "host.crt", "keyfile": "host.key", "cafile": "clients.crt"}
    server = start_api(Mock(), **options)
    old_authorities = server.socket.context.get_ca_certs()
    create_certificate("clients")
    # This is what Patroni does on SIGHUP.
    if server.reload_local_certificate():
        server.reload_config({"listen": "127.0.0.1:0", **options})
    return bool(server.socket.context.get_ca_certs() != old_authorities)


def accepts_emptied_dcs() -> bool:
    responses: dict[str, object] = {"/v3/kv/range": {"header": {"cluster_id": "1", "raft_term": "4"}}}
    client = connect_to_dcs(responses, cluster_version="3.5.0")
    client.range("key")
    responses["/v3/kv/range"] = {"header": {"cluster_id": "1", "raft_term": "2"}}
    for attempt in range(20):
        with suppress(import_module("etcd").EtcdException):
            client.range("key")
            # The first response must still be refused, because its member might be cut off.
            return attempt > 0
        time.sleep(0.1)
    return False


def elects_only_the_newest_replica() -> bool:
    def replica_status(lsn: int) -> dict[str, object]:
        return {"role": "replica", "timeline": 2, "xlog": {"received_location": lsn, "replayed_location": lsn}}

    responses: dict[str, object] = {"/a/patroni": replica_status(50)}
    url = serve(responses)
    Path("facts.json").write_text(json.dumps({"name": "a", "members": {"a": f"{url}/a", "b": f"{url}/b"}}))
    patroni = Mock(nofailover=False, request=import_module("patroni.request").PatroniRequest({}))
    patroni.dcs.ttl = 20
    patroni.postgresql.name = "a"
    patroni.postgresql.is_primary.return_value = False
    patroni.postgresql.is_starting.return_value = False
    patroni.postgresql.last_operation.return_value = 50
    results = []
    for other_lsn in (51, 50):
        responses["/b/patroni"] = replica_status(other_lsn)
        results.append(import_module("patroni.ha").Ha(patroni).is_healthiest_node())
    return results == [False, True]


def serves_reads_after_catching_up() -> bool:
    dcs = import_module("patroni.dcs")
    patroni = Mock(tags={}, noloadbalance=False)
    leader_status = dcs.Status(LEADER_LSN, None, [])
    patroni.dcs.cluster = dcs.Cluster(None, None, None, leader_status, [], None, dcs.SyncState.empty(), None, None)
    patroni.ha.is_leader.return_value = False
    patroni.postgresql.configure_mock(state="running", major_version=170000, POSTMASTER_START_TIME="", TL_LSN="")
    patroni.postgresql.replication_state_from_parameters.return_value = "streaming"
    server, status_codes = start_api(patroni), []
    for start_time, lsn in ((1, LEADER_LSN - 1), (1, LEADER_LSN), (1, LEADER_LSN - 1), (2, LEADER_LSN - 1)):
        # The row that Patroni's status query returns on a replica. The later columns vary with its version.
        server.query = Mock(return_value=[(start_time, 0, 0, lsn, lsn, False, *[None] * 6)])
        connection = HTTPConnection(server.server_address[0], server.server_address[1], timeout=10)
        connection.request("OPTIONS", "/replica?lag=16MB&tag_readable=true")
        status_codes.append(connection.getresponse().status)
    return status_codes == [503, 200, 200, 503]


def stops_waiting_without_replicas() -> bool:
    patroni, no_names = Mock(), import_module("patroni.collections").CaseInsensitiveSet()
    patroni.dcs.loop_wait, patroni.postgresql.name = 10, "a"
    handler, ha = patroni.postgresql.sync_handler, import_module("patroni.ha").Ha(patroni)
    # This is how Patroni reads "ANY 1 (*)".
    handler.current_state.return_value = Mock(numsync=1, sync=no_names, sync_confirmed=no_names, active=no_names)
    ha.cluster = Mock(sync=import_module("patroni.dcs").SyncState(1, "a", None, 0))
    ha._process_quorum_replication()
    return [call.args[1] for call in handler.set_synchronous_standby_names.call_args_list] == [0]


def restores_own_configuration() -> bool:
    Path("patroni.yml").write_text(json.dumps({"name": "a", "postgresql": {"data_dir": "."}}))
    config = import_module("patroni.config").Config("patroni.yml", validator=None)
    config.set_dynamic_configuration({"standby_cluster": {"host": "z"}})
    config.save_cache()
    # This is what pg_rewind does.
    Path("patroni.dynamic.json").write_text("{}")
    config.save_cache()
    return "standby_cluster" in Path("patroni.dynamic.json").read_text()


CHECKS: dict[str, Callable[[], bool]] = {
    "set_tcp_nodelay": sets_tcp_nodelay,
    "skip_dcs_version": uses_dcs_without_version,
    "reload_certificates": reloads_client_ca,
    "accept_new_dcs": accepts_emptied_dcs,
    "restrict_first_election": elects_only_the_newest_replica,
    "tag_member": serves_reads_after_catching_up,
    "end_strict_wait": stops_waiting_without_replicas,
    "keep_own_configuration": restores_own_configuration,
}


def main() -> None:
    """Apply the patches, and print the results of the checks."""
    with tempfile.TemporaryDirectory() as folder:
        os.chdir(folder)
        os.environ.update(DCS_PROTOCOL="etcd3", DCS_GATEWAY="/v3", FACTS_FILE="facts.json", GUARDED_FILE="guarded")
        Path("facts.json").write_text(json.dumps({"data": "data"}))
        namespace: dict[str, Any] = {"PATCHES": {}}
        exec(sys.stdin.read(), namespace)
        for patch in namespace["PATCHES"]:
            assert patch.__name__ in CHECKS, f"{patch.__name__} has no check"
            patch()
        print(json.dumps({name: check() for name, check in CHECKS.items()}), flush=True)
    # A normal exit would wait for Patroni's worker threads, which never end.
    os._exit(0)


if __name__ == "__main__":
    main()
