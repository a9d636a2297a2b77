"""What the design tells the service, and the names that follow from its unit.

A host has one service for each database. Its folders are called like its unit: ``holdfast-watch[-NAME]``.
"""

import os
from pathlib import Path
from typing import NamedTuple

FIRST = "holdfast-watch"
STATE = Path(os.environ.get("STATE_DIRECTORY", f"/var/lib/{FIRST}"))
RUN = Path(os.environ.get("RUNTIME_DIRECTORY", f"/run/{FIRST}"))
# For nft, ss and other commands that end within milliseconds.
COMMAND_TIMEOUT_S = 5.0


class Certificates(NamedTuple):
    """The paths of a client's certificate and key, and of the CA that it trusts."""

    ca: str
    cert: str
    key: str


class DcsSettings(NamedTuple):
    """``near``: this host's member; "" without one, or if another watcher here looks after it. ``far``: the rest."""

    gateway: str
    endpoints: list[str]
    near: str
    far: list[str]


class Database(NamedTuple):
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


class Settings(NamedTuple):
    """``hosts``: the address of each host of the database. ``ours``: the prefix of the watchers' keys in the dcs."""

    name: str
    hosts: dict[str, str]
    port: int
    synchronous: bool
    ours: str
    tls: dict[str, Certificates]
    store: DcsSettings
    database: Database


def table(use: str, service: str = STATE.name) -> str:
    """Return the name of a table of packet rules; its unit removes it by the same name."""
    return f"holdfast_{use}{service.removeprefix(FIRST).replace('-', '_')}"
