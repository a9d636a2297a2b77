"""The watcher's settings, and the names derived from its unit.

A host runs one watcher per database. A watcher's folders are named after its unit: ``holdfast-watch[-NAME]``.
"""

import os
from pathlib import Path
from typing import NamedTuple

from holdfast.common.stored_keys import stored_keys

DEFAULT_SERVICE = "holdfast-watch"
STATE_DIR = Path(os.environ.get("STATE_DIRECTORY", f"/var/lib/{DEFAULT_SERVICE}"))
RUNTIME_DIR = Path(os.environ.get("RUNTIME_DIRECTORY", f"/run/{DEFAULT_SERVICE}"))
# The timeout for nft, ss and other commands that normally end within milliseconds.
COMMAND_TIMEOUT_S = 5.0


class Certificates(NamedTuple):
    """The paths of a client's certificate and key, and of the CA that it trusts."""

    ca: str
    cert: str
    key: str


@stored_keys(local_endpoint="near", remote_endpoints="far")
class DcsSettings(NamedTuple):
    """How the watcher reaches the dcs (the distributed configuration store, etcd).

    - ``gateway``: the URL path of the dcs's JSON gateway.
    - ``endpoints``: the URLs of all dcs members, the nearest first.
    - ``local_endpoint``: the member on this host; "" if there is none, or if another watcher on this host performs
      the tasks of `local_dcs.py`.
    - ``remote_endpoints``: the members on other hosts.
    """

    gateway: str
    endpoints: list[str]
    local_endpoint: str
    remote_endpoints: list[str]


@stored_keys(receiver_title="receiver", recovery_title="recovering", login_program="login", greeting_hex="knock")
class DatabaseSettings(NamedTuple):
    """How the watcher reaches and recognises the database. `FailoverTerms` in `contract/sql.py` explains all fields.

    - ``prefix``: the prefix of the database's keys in the dcs.
    - ``api_port``, ``status_path``, ``wake_path``: the API of the database's manager (Patroni), its path for the
      status, and its path that makes the manager check the database at once.
    - ``receiver_title``: part of the title of the process that receives WAL from the leader.
    - ``recovery_title``: part of the title of the process that replays WAL, which only a replica has.
    - ``login_program``: a program that logs in and makes a tiny write.
    - ``greeting_hex``: the first message of the database's protocol, in hexadecimal.
    """

    port: int
    prefix: str
    unit: str
    api_port: int
    status_path: str
    wake_path: str
    pid_file: str
    receiver_title: str
    recovery_title: str
    login_program: str
    socket: str
    greeting_hex: str


@stored_keys(watcher_prefix="ours", dcs="store", is_synchronous="synchronous")
class WatcherSettings(NamedTuple):
    """The settings of the watcher on the host ``name``.

    - ``hosts``: the address of each host of the database.
    - ``is_synchronous``: commits wait for a replica.
    - ``watcher_prefix``: the prefix of the watchers' keys in the dcs.
    - ``tls``: the client certificates for the dcs (key "store") and for the database manager's API (key "database").
    """

    name: str
    hosts: dict[str, str]
    port: int
    is_synchronous: bool
    watcher_prefix: str
    tls: dict[str, Certificates]
    dcs: DcsSettings
    database: DatabaseSettings


def table_name(purpose: str) -> str:
    """Return the name of an nftables table. It must equal the name in `WatcherNames.tables` of `build.py`."""
    return f"holdfast_{purpose}{STATE_DIR.name.removeprefix(DEFAULT_SERVICE).replace('-', '_')}"
