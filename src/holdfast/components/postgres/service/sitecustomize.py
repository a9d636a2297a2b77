"""Patches to Patroni. Python loads this module before Patroni, and before nothing that Patroni starts.

They rely on Patroni's private names, and an update may change those. So each first checks what it replaces and reads.
A patch that does not fit is left out: Patroni starts without it, and `holdfast status` says what is lost. Without
one of `SAFETY_PATCHES` the member is degraded, which stops patching, and what the patch guards is refused: a
promotion in an empty dcs by postgres-leads, and reads by the routers.
"""

import inspect
import json
import logging
import os
import sys
import threading
from collections.abc import Callable
from contextlib import suppress
from importlib import import_module
from pathlib import Path
from typing import Any

LOG = logging.getLogger("patroni.holdfast")
REQUEST_TIMEOUT_S = 2.0


def expect(owner: type, name: str, *parameters: str, uses: tuple[str, ...] = ()) -> None:
    """Check that a class has a method with exactly these parameters, whose code uses some attributes.

    Raises AttributeError or TypeError.
    """
    method = inspect.unwrap(getattr(owner, name))
    if (found := tuple(inspect.signature(method).parameters)[1:]) != parameters:
        raise TypeError(f"{owner.__name__}.{name} takes ({', '.join(found)})")
    if missing := [each for each in uses if each not in method.__code__.co_names]:
        raise AttributeError(f"{owner.__name__}.{name} no longer uses {', '.join(missing)}")


def answer_at_once() -> None:
    """Set TCP_NODELAY for the API, which writes the headers and the body of an answer one after the other.

    The kernel would hold the body back until the client has acknowledged the headers, 40 ms later.
    """
    handler = import_module("patroni.api").RestApiHandler
    expect(handler, "setup", uses=("disable_nagle_algorithm",))
    handler.disable_nagle_algorithm = True


def dcs_client() -> Any:
    """Return the class of Patroni's client for the dcs."""
    protocol = os.environ["DCS_PROTOCOL"]
    return getattr(import_module(f"patroni.dcs.{protocol}"), f"{protocol.capitalize()}Client")


def skip_dcs_version() -> None:
    """Tell Patroni where the gateway of the dcs is.

    It would ask for the cluster version, which a new dcs does not know until each of its members has been up once.
    """
    client, gateway = dcs_client(), os.environ["DCS_GATEWAY"]
    expect(client, "_ensure_version_prefix", "base_uri", "kwargs", uses=("version_prefix", "_cluster_version"))

    def ensure_version_prefix(self: Any, *_args: object, **_kwargs: object) -> None:
        self.version_prefix, self._cluster_version = gateway, (99,)

    client._ensure_version_prefix = ensure_version_prefix


def reload_certificates() -> None:
    """Have a reload of the API notice a new CA for clients.

    By itself Patroni looks only for a new certificate, and not even for that if its configuration has changed too.
    """
    server = import_module("patroni.api").RestApiServer
    expect(server, "get_certificate_serial_number", uses=("_RestApiServer__ssl_options",))
    expect(server, "reload_local_certificate", uses=("get_certificate_serial_number", "_received_new_cert"))
    expect(server, "reload_config", "config", uses=("_received_new_cert",))
    reload_config = server.reload_config

    def certificates(self: Any) -> str:
        options = self._RestApiServer__ssl_options
        return "".join(Path(options[name]).read_text() for name in ("certfile", "cafile"))

    def reload(self: Any, config: Any) -> None:
        # Not before the API listens.
        if hasattr(self, "socket"):
            self.reload_local_certificate()
        reload_config(self, config)

    server.get_certificate_serial_number, server.reload_config = certificates, reload


def accept_new_dcs() -> None:
    """Let Patroni use a dcs that has lost all its data, and restarts its Raft terms under the same cluster id.

    Patroni refuses every answer with a lower term than it has seen, as that member may be cut off. That stays so.
    (A new cluster id would do, but members that start empty have no way to agree on one.)
    """
    client = dcs_client()
    expect(client, "_check_cluster_raft_term", "cluster_id", "value", uses=("_raft_term",))
    expect(client, "_prepare_request", "kwargs", "params", "method", uses=("http", "urlopen"))
    expect(client, "api_execute", "path", "method", "params", "timeout", uses=("machines_cache",))
    check, asking = client._check_cluster_raft_term, threading.Thread()

    def check_term(self: Any, cluster_id: object, value: object) -> None:
        nonlocal asking
        try:
            check(self, cluster_id, value)
        except Exception:
            # In the background: a member that is cut off must not use up the time for renewing the lease.
            if not asking.is_alive():
                asking = threading.Thread(target=learn_term, args=(self,), daemon=True)
                asking.start()
            raise

    client._check_cluster_raft_term = check_term


def learn_term(client: Any) -> None:
    """Lower the term that a client knows, if a linearizable read has a lower one: only a quorum answers that."""
    # Before the read: an election while its answer is on the way proves nothing.
    known, any_key = client._raft_term, json.dumps({"key": "AA==", "serializable": False})
    for member in client.machines_cache:
        with suppress(Exception):
            url = f"{member}{os.environ['DCS_GATEWAY']}/kv/range"
            answer = client.http.urlopen("POST", url, body=any_key, timeout=REQUEST_TIMEOUT_S, retries=0)
            if (term := int(json.loads(answer.data)["header"]["raft_term"])) < known:
                client._raft_term = term
                LOG.warning("the dcs has lost its data: a quorum is at term %d, after %d", term, known)
            return


def guard_first_election() -> None:
    """Keep a replica from taking the leader key of an empty dcs, unless it is known to have all commits.

    Without the sync key Patroni elects any replica that hears of no better one; after a restart it asks nobody.
    """
    ha, facts = import_module("patroni.ha").Ha, Path(os.environ["FACTS_FILE"])
    expect(ha, "is_healthiest_node", uses=("cluster", "failover", "state_handler", "is_primary"))
    expect(ha, "_run_cycle", uses=("cluster", "config", "set_config_value"))
    expect(ha, "fetch_node_status", "member", uses=("patroni", "request"))
    expect(import_module("patroni.request").PatroniRequest, "request", "method", "url", "body", "kwargs")
    is_healthiest = ha.is_healthiest_node

    def is_healthiest_node(self: Any) -> bool:
        # The first leader writes the configuration back. The failover key is an operator's choice.
        is_decided = self.cluster.config or self.cluster.failover or self.state_handler.is_primary()
        if not is_decided and (why := why_not_first(self.patroni.request, json.loads(facts.read_text()))):
            LOG.warning("the dcs is empty, and this member may lack commits: %s", why)
            return False
        return bool(is_healthiest(self))

    ha.is_healthiest_node = is_healthiest_node
    Path(os.environ["GUARDED_FILE"]).touch()


def why_not_first(client: Any, facts: dict[str, Any]) -> str:
    """Return why this member must not lead; "" if all members with data are replicas, and none is ahead."""
    positions: dict[str, tuple[int, int]] = {}
    # This one last, and only if another has data. After an interrupted bootstrap it cannot tell its timeline: Patroni
    # asks for that as the replication role, which is not there yet.
    for name, url in sorted(facts["members"].items(), key=lambda each: each[0] == facts["name"]):
        if name == facts["name"] and not positions:
            break
        try:
            said = json.loads(client.request("GET", f"{url}/patroni", timeout=REQUEST_TIMEOUT_S, retries=0).data)
            if said["role"] != "uninitialized":
                wal = said["xlog"]
                positions[name] = int(said["timeline"]), max(wal["received_location"], wal["replayed_location"])
        except Exception:
            return f"{name} does not answer as a replica; if it is lost for good, patronictl failover picks a leader"
    own = positions.get(facts["name"], (0, 0))
    return next((f"{name} is ahead" for name, each in positions.items() if each > own), "")


def tag_member() -> None:
    """Have each request for the status update this member's tags, which Patroni otherwise takes from its file.

    ``readable``: routers may send reads. That takes a replica which has caught up since it started: a disk snapshot
    of last week can be within the permitted lag. A ``corrupt`` member loses every tie in an election. It must still
    vote, and win if it alone has the last commits, so it does not get ``nofailover``.
    """
    handler = import_module("patroni.api").RestApiHandler
    expect(handler, "get_postgresql_status", "retry", uses=("server", "patroni", "dcs", "cluster"))
    expect(handler, "do_GET", "write_status_code_only", uses=("get_postgresql_status", "tags", "status", "last_lsn"))
    mark = Path(json.loads(Path(os.environ["FACTS_FILE"]).read_text())["data"] + ".corrupt")
    get_status, caught_up_start = handler.get_postgresql_status, object()

    def get_postgresql_status(self: Any, retry: bool = False) -> Any:
        nonlocal caught_up_start
        status, patroni = get_status(self, retry), self.server.patroni
        start, cluster, is_corrupt = status.get("postmaster_start_time"), patroni.dcs.cluster, mark.exists()
        is_streaming = status.get("replication_state") == "streaming"
        if is_streaming and cluster and 0 < cluster.status.last_lsn <= status["xlog"]["replayed_location"]:
            caught_up_start = start
        is_readable = start == caught_up_start and not is_corrupt
        patroni.tags.update(readable=is_readable, corrupt=is_corrupt, failover_priority=1 if is_corrupt else 2)
        return status

    handler.get_postgresql_status = get_postgresql_status


# Each patch, and what is lost without it.
PATCHES: dict[Callable[[], None], str] = {
    answer_at_once: "health checks and elections take 40 ms longer per request",
    skip_dcs_version: "a new cluster cannot start until every dcs member has been up once",
    reload_certificates: "its API may need a restart to use new certificates",
    accept_new_dcs: "it may need a restart if the dcs loses all its data",
    guard_first_election: "this member is not promoted if the dcs loses all its data",
    tag_member: "this member serves no reads as a replica, and others cannot tell if it is corrupt",
}
SAFETY_PATCHES = (guard_first_election, tag_member)


def apply_patches() -> None:
    """Apply each patch that fits, and report the others to the journal and to the probe."""
    lost, is_unsafe = [], False
    for patch, loss in PATCHES.items():
        try:
            patch()
        except Exception as error:
            is_unsafe |= patch in SAFETY_PATCHES
            lost.append(f"{loss} ({error})")
            print(f"WARNING: Holdfast's patch {patch.__name__} does not fit: {lost[-1]}", file=sys.stderr)
    if lost:
        # In the unit's runtime directory, so it is gone when Patroni stops.
        with suppress(KeyError, OSError):
            report = {"unpatched": lost, "lacks_safety_patch": is_unsafe}
            Path(os.environ["UNPATCHED_FILE"]).write_text(json.dumps(report) + "\n")


os.environ.pop("PYTHONPATH", None)
# Not for another program with this on its path, which would start a third of a second later.
if any(word.endswith("/patroni") for word in sys.orig_argv):
    apply_patches()
