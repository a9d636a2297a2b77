"""Patches to Patroni. Python loads this module before Patroni, but not in the processes that Patroni starts.

The patches rely on Patroni's private names, which an update may change, so each first checks the names it uses.
An incompatible patch is skipped: Patroni starts without it, and `holdfast status` shows the consequence.

If one of `SAFETY_PATCHES` is skipped, the member is degraded, which stops `holdfast host patch`. The unsafe
operation that the patch guards against is then prevented in another way:

- Without `restrict_first_election`, the script postgres-leads refuses a promotion while the dcs is empty.
- Without `tag_member`, the routers send the member no reads.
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


def require_method(owner: type, name: str, *parameters: str, uses: tuple[str, ...] = ()) -> None:
    """Check that a class has a method with exactly these parameters, whose code refers to the names in ``uses``.

    Raises AttributeError or TypeError.
    """
    method = inspect.unwrap(getattr(owner, name))
    if (actual_parameters := tuple(inspect.signature(method).parameters)[1:]) != parameters:
        raise TypeError(f"{owner.__name__}.{name} takes ({', '.join(actual_parameters)})")
    if missing_names := [attribute for attribute in uses if attribute not in method.__code__.co_names]:
        raise AttributeError(f"{owner.__name__}.{name} no longer uses {', '.join(missing_names)}")


def set_tcp_nodelay() -> None:
    """Set TCP_NODELAY for the API, which writes the headers and the body of a response separately.

    Otherwise the kernel holds the body back until the client has acknowledged the headers, 40 ms later. Patroni has
    no setting for the options of its API's sockets.
    """
    handler = import_module("patroni.api").RestApiHandler
    require_method(handler, "setup", uses=("disable_nagle_algorithm",))
    handler.disable_nagle_algorithm = True


def find_dcs_client_class() -> Any:
    """Return the class of Patroni's client for the dcs."""
    protocol = os.environ["DCS_PROTOCOL"]
    return getattr(import_module(f"patroni.dcs.{protocol}"), f"{protocol.capitalize()}Client")


def skip_dcs_version() -> None:
    """Give Patroni the path of the dcs gateway, so that it skips version detection.

    The gateway is the HTTP API of the dcs. To find its path, Patroni would request the cluster version, which a new
    dcs cannot report until each of its members has been up once. The path cannot be configured, because Patroni's
    client overrides that option of the underlying library.
    """
    client, gateway = find_dcs_client_class(), os.environ["DCS_GATEWAY"]
    require_method(
        client, "_ensure_version_prefix", "base_uri", "kwargs", uses=("version_prefix", "_cluster_version")
    )

    def ensure_version_prefix(self: Any, *_args: object, **_kwargs: object) -> None:
        # Version 99 passes all of Patroni's checks for a minimum version.
        self.version_prefix, self._cluster_version = gateway, (99,)

    client._ensure_version_prefix = ensure_version_prefix


def reload_certificates() -> None:
    """Make the API notice a new CA for client certificates when it reloads.

    Unpatched, Patroni checks only whether its own certificate is new, and it skips even that check if its
    configuration has changed too. Giving each new CA a new file name would also work, but Holdfast generates
    Patroni's configuration without knowing when the CA changes.
    """
    server = import_module("patroni.api").RestApiServer
    require_method(server, "get_certificate_serial_number", uses=("_RestApiServer__ssl_options",))
    require_method(server, "reload_local_certificate", uses=("get_certificate_serial_number", "_received_new_cert"))
    require_method(server, "reload_config", "config", uses=("_received_new_cert",))
    reload_config = server.reload_config

    def read_certificates(self: Any) -> str:
        options = self._RestApiServer__ssl_options
        return "".join(Path(options[name]).read_text() for name in ("certfile", "cafile"))

    def reload(self: Any, config: Any) -> None:
        # Patroni also calls this method before the API listens, when there is no certificate to reload.
        if hasattr(self, "socket"):
            self.reload_local_certificate()
        reload_config(self, config)

    # Patroni detects a change by comparing serial numbers. The contents of both files now take that number's place.
    server.get_certificate_serial_number, server.reload_config = read_certificates, reload


def accept_new_dcs() -> None:
    """Let Patroni use a dcs that has lost all its data. Such a dcs keeps its cluster id, but resets its Raft term.

    Patroni rejects responses with a lower term than it has seen before, because the sender may be cut off.
    Unpatched, it keeps rejecting them until it is restarted. With this patch, each rejection starts a check in the
    background: if a quorum has the lower term too, Patroni adopts that term.

    A new cluster id would also solve the problem, but dcs members that start empty cannot agree on one.
    """
    client = find_dcs_client_class()
    require_method(client, "_check_cluster_raft_term", "cluster_id", "value", uses=("_raft_term",))
    require_method(client, "_prepare_request", "kwargs", "params", "method", uses=("http", "urlopen"))
    require_method(client, "api_execute", "path", "method", "params", "timeout", uses=("machines_cache",))
    original_check, refresh_thread = client._check_cluster_raft_term, threading.Thread()

    def check_term(self: Any, cluster_id: object, value: object) -> None:
        nonlocal refresh_thread
        try:
            original_check(self, cluster_id, value)
        except Exception:
            # The check runs in the background, so that an unreachable dcs member cannot delay renewing the lease.
            if not refresh_thread.is_alive():
                refresh_thread = threading.Thread(target=adopt_quorum_term, args=(self,), daemon=True)
                refresh_thread.start()
            raise

    client._check_cluster_raft_term = check_term


def adopt_quorum_term(client: Any) -> None:
    """Lower the client's Raft term if a linearizable read, which only a quorum answers, returns a lower one."""
    # Note the known term before the read. An election during the request could raise it, and the response's lower
    # term would then wrongly suggest a loss of data.
    # Any key can be read, because only the response's header is used. "AA==" is a zero byte in Base64.
    known_term, request_body = client._raft_term, json.dumps({"key": "AA==", "serializable": False})
    for dcs_url in client.machines_cache:
        with suppress(Exception):
            url = f"{dcs_url}{os.environ['DCS_GATEWAY']}/kv/range"
            response = client.http.urlopen("POST", url, body=request_body, timeout=REQUEST_TIMEOUT_S, retries=0)
            if (term := int(json.loads(response.data)["header"]["raft_term"])) < known_term:
                client._raft_term = term
                LOG.warning(
                    "the dcs has lost its data: the Raft term of its quorum is %d, but was %d", term, known_term
                )
            return


def restrict_first_election() -> None:
    """Keep a replica from taking the leader key of an empty dcs, unless it is known to have all commits.

    An empty dcs lacks the key ``sync``, which names the synchronous replicas. Patroni then promotes any replica that
    knows of no better one, and after a restart a replica knows of no other members at all. The hook ``pre_promote``
    comes too late: it runs when the replica has already taken the leader key, and each refusal keeps that member out
    of all elections for a whole lease.
    """
    ha, facts_file = import_module("patroni.ha").Ha, Path(os.environ["FACTS_FILE"])
    require_method(ha, "is_healthiest_node", uses=("cluster", "failover", "state_handler", "is_primary"))
    require_method(ha, "_run_cycle", uses=("cluster", "config", "set_config_value"))
    require_method(ha, "fetch_node_status", "member", uses=("patroni", "request"))
    require_method(import_module("patroni.request").PatroniRequest, "request", "method", "url", "body", "kwargs")
    original_check = ha.is_healthiest_node

    def is_healthiest_node(self: Any) -> bool:
        # The check is needed only while the dcs is empty: the first leader writes the configuration back. It is also
        # skipped if an operator has chosen a leader (the failover key), or if this member is still the primary.
        if not (self.cluster.config or self.cluster.failover or self.state_handler.is_primary()):
            facts = json.loads(facts_file.read_text())
            if reason := find_reason_not_to_lead(self.patroni.request, facts):
                LOG.warning("the dcs is empty, and this member may lack commits: %s", reason)
                return False
        return bool(original_check(self))

    ha.is_healthiest_node = is_healthiest_node
    # This file tells the script postgres-leads that the patch is active.
    Path(os.environ["GUARDED_FILE"]).touch()


def find_reason_not_to_lead(client: Any, facts: dict[str, Any]) -> str:
    """Return why this member must not become the first leader in an empty dcs, or "".

    This member may lead if every member with data answers as a replica, and none is ahead of this one.
    """
    positions: dict[str, tuple[int, int]] = {}
    # Query this member last, and only if another member has data. After an interrupted bootstrap this member cannot
    # report its timeline, because Patroni asks for the timeline as the replication role, which does not exist yet.
    for name, url in sorted(facts["members"].items(), key=lambda member: member[0] == facts["name"]):
        if name == facts["name"] and not positions:
            break
        try:
            status = json.loads(client.request("GET", f"{url}/patroni", timeout=REQUEST_TIMEOUT_S, retries=0).data)
            if status["role"] != "uninitialized":
                wal = status["xlog"]
                positions[name] = int(status["timeline"]), max(wal["received_location"], wal["replayed_location"])
        except Exception:
            return f"{name} does not answer as a replica; if it is lost for good, patronictl failover picks a leader"
    own_position = positions.get(facts["name"], (0, 0))
    return next((f"{name} is ahead" for name, position in positions.items() if position > own_position), "")


def tag_member() -> None:
    """Make each status request update this member's tags, which Patroni otherwise reads from its config file.

    - ``readable``: routers may send reads to this replica. It must have caught up once since it started; a small lag
      in bytes is not enough, because even last week's disk snapshot can be within the permitted lag.
    - ``corrupt``: this member has had a checksum failure. It gets a lower ``failover_priority``, so it loses every
      tie in an election. It does not get ``nofailover``, because it must still vote, and must win if it alone has
      the last commits.

    The patch also keeps clients from a leader whose sequences must first be advanced (`MARGINS_DUE_KEY` in
    `dynamic_config.py`). Routers require that ``xlog`` begins with the location, so another entry is put first.

    Patroni's own way to change tags, editing that file and reloading, is too slow: after a restart of the server, the
    old tag would let reads through until the reload.
    """
    handler = import_module("patroni.api").RestApiHandler
    require_method(handler, "get_postgresql_status", "retry", uses=("server", "patroni", "dcs", "cluster"))
    require_method(
        handler, "do_GET", "write_status_code_only", uses=("get_postgresql_status", "tags", "status", "last_lsn")
    )
    corrupt_marker = Path(json.loads(Path(os.environ["FACTS_FILE"]).read_text())["data"] + ".corrupt")
    original_get_status = handler.get_postgresql_status
    # The postmaster's start time when this member was last seen to have caught up with the leader. The initial value
    # is unequal to every start time, and to None.
    caught_up_start_time = object()
    # Remembered for the times when the dcs does not answer.
    are_margins_due = False

    def get_postgresql_status(self: Any, retry: bool = False) -> Any:
        nonlocal caught_up_start_time, are_margins_due
        status, patroni = original_get_status(self, retry), self.server.patroni
        start_time, cluster = status.get("postmaster_start_time"), patroni.dcs.cluster
        is_streaming = status.get("replication_state") == "streaming"
        if is_streaming and cluster and 0 < cluster.status.last_lsn <= status["xlog"]["replayed_location"]:
            caught_up_start_time = start_time
        is_corrupt = corrupt_marker.exists()
        is_readable = start_time == caught_up_start_time and not is_corrupt
        patroni.tags.update(readable=is_readable, corrupt=is_corrupt, failover_priority=1 if is_corrupt else 2)
        if cluster and cluster.config:
            are_margins_due = "margins_due" in cluster.config.data
        if are_margins_due and "xlog" in status:
            status["xlog"] = {"margins_due": True} | status["xlog"]
        return status

    handler.get_postgresql_status = get_postgresql_status


def end_strict_wait() -> None:
    """Let commits go on when strict mode is switched off while there is no replica.

    In strict mode, a leader without replicas waits for any one: "ANY 1 (*)". Patroni's quorum rules see an empty list
    of replicas in that, and so find nothing to change. Every commit would wait forever, as on a last survivor.
    """
    module = import_module("patroni.ha")
    used_names = ("min_synchronous_nodes", "sync_handler", "current_state", "numsync", "sync", "active", "voters")
    require_method(module.Ha, "_process_quorum_replication", uses=(*used_names, "set_synchronous_standby_names"))
    original_process = module.Ha._process_quorum_replication

    def process(self: Any) -> None:
        original_process(self)
        # Without voters no other member can be elected, so no commit is at risk.
        if not module.global_config.min_synchronous_nodes and not self.cluster.sync.voters:
            handler = self.state_handler.sync_handler
            state = handler.current_state(self.cluster)
            if state.numsync and not state.sync and not state.active:
                LOG.info("strict mode is off, and there is no replica: commits no longer wait for one")
                handler.set_synchronous_standby_names((), 0)

    module.Ha._process_quorum_replication = process


def keep_own_configuration() -> None:
    """Make Patroni write its copy of the configuration again, if a rewind or a clone has replaced that file.

    The file lies in the data directory, so it may come from the other site. Patroni would restore it to an empty dcs.
    """
    config = import_module("patroni.config").Config
    require_method(config, "save_cache", uses=("_cache_needs_saving", "_cache_file", "dynamic_configuration"))
    original_save = config.save_cache

    def save_cache(self: Any) -> None:
        # A file that is missing or incomplete is still being copied.
        with suppress(OSError, ValueError):
            self._cache_needs_saving |= json.loads(Path(self._cache_file).read_bytes()) != self.dynamic_configuration
        original_save(self)

    config.save_cache = save_cache


# Each patch, and the consequence of running without it.
PATCHES: dict[Callable[[], None], str] = {
    set_tcp_nodelay: "health checks and elections take 40 ms longer per request",
    skip_dcs_version: "a new cluster cannot start until every dcs member has been up once",
    reload_certificates: "Patroni's API may need a restart to use new certificates",
    accept_new_dcs: "Patroni may need a restart if the dcs loses all its data",
    restrict_first_election: "this member is not promoted if the dcs loses all its data",
    tag_member: "this member serves no reads as a replica, and the other members cannot tell if it is corrupt",
    end_strict_wait: "if strict mode ends while there is no replica, commits wait until Patroni is restarted",
    keep_own_configuration: "after a rewind from the other site, Patroni may need a restart to report no drift",
}
SAFETY_PATCHES = (restrict_first_election, tag_member)


def apply_patches() -> None:
    """Apply each compatible patch, and report the others to the journal and to the probe."""
    failures, lacks_safety_patch = [], False
    for patch, consequence in PATCHES.items():
        try:
            patch()
        except Exception as error:
            lacks_safety_patch |= patch in SAFETY_PATCHES
            failures.append(f"{consequence} ({error})")
            print(f"WARNING: Holdfast's patch {patch.__name__} does not fit: {failures[-1]}", file=sys.stderr)
    if failures:
        # The report is in the unit's runtime directory, so it disappears when Patroni stops.
        with suppress(KeyError, OSError):
            report = {"unpatched": failures, "lacks_safety_patch": lacks_safety_patch}
            Path(os.environ["UNPATCHED_FILE"]).write_text(json.dumps(report) + "\n")


# Keep the processes that Patroni starts from loading this module.
os.environ.pop("PYTHONPATH", None)
# Skip other programs that have this module on their path: patching would delay their start by a third of a second.
if any(argument.endswith("/patroni") for argument in sys.orig_argv):
    apply_patches()
