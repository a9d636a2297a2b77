"""The watcher's settings, and the names derived from its unit.

A host runs one watcher per database. Its folders are named after its unit: ``holdfast-watch[-NAME]``.
"""

import os
from pathlib import Path
from typing import NamedTuple

DEFAULT_SERVICE = "holdfast-watch"
STATE = Path(os.environ.get("STATE_DIRECTORY", f"/var/lib/{DEFAULT_SERVICE}"))
RUN = Path(os.environ.get("RUNTIME_DIRECTORY", f"/run/{DEFAULT_SERVICE}"))
# For nft, ss and other commands that end within milliseconds.
COMMAND_TIMEOUT_S = 5.0


class Certificates(NamedTuple):
    """The paths of a client's certificate and key, and of the CA that it trusts."""

    ca: str
    cert: str
    key: str


class DcsSettings(NamedTuple):
    """``near``: this host's member; "" if it has none or another watcher here handles it. ``far``: the others."""

    gateway: str
    endpoints: list[str]
    near: str
    far: list[str]


class DatabaseSettings(NamedTuple):
    """The database's port, and the `FailoverTerms` of Holdfast's model."""

    port: int
    prefix: str
    unit: str
    api_port: int
    status_path: str
    wake_path: str
    pid_file: str
    receiver: str
    recovering: str
    login: str
    socket: str
    knock: str


class WatcherSettings(NamedTuple):
    """``hosts``: the address of each host of the database. ``ours``: the prefix of the watchers' keys in the dcs."""

    name: str
    hosts: dict[str, str]
    port: int
    synchronous: bool
    ours: str
    tls: dict[str, Certificates]
    store: DcsSettings
    database: DatabaseSettings


def table_name(purpose: str, service: str = STATE.name) -> str:
    """Return the name of an nftables table. The unit file removes the table by the same name."""
    return f"holdfast_{purpose}{service.removeprefix(DEFAULT_SERVICE).replace('-', '_')}"
