"""What each host of the cluster may do on the old server of a live import.

Each host has its own SSH key, which works only from that host's address and for a limited time. The key can start
nothing but `old_server.py`, which then answers only the requests that the host's jobs need.

The old server may have Python 3.8, so this module uses nothing newer.
"""

from __future__ import annotations

import time
from dataclasses import dataclass
from typing import Any


@dataclass(frozen=True)
class Grant:
    """The key and the rights of one host.

    - ``address``: the address from which the old server sees the host connect.
    - ``voters``: the names under which the host votes, which are its own and those of its jobs.
    - ``folders``: the folders that the host may read.
    - ``user`` and ``tunnel``: the account as which a database host may run commands, and the ``ADDRESS:PORT`` to
      which it may connect. Both are "" for other hosts.
    """

    public_key: str
    address: str
    voters: tuple[str, ...]
    folders: tuple[str, ...] = ()
    user: str = ""
    tunnel: str = ""


def format_key_line(public_key: str, command: str, expires_at_s: float, address: str = "", tunnel: str = "") -> str:
    """Return an entry of authorized_keys for a key that can only run ``command``, until a Unix time."""
    # sshd reads the time in the server's own time zone.
    expiry = time.strftime("%Y%m%d%H%M", time.localtime(expires_at_s))
    options = ["restrict", f'command="{command}"', f'expiry-time="{expiry}"']
    if address:
        options.append(f'from="{address}"')
    if tunnel:
        # port-forwarding also allows listening. That cannot be turned off, so it is limited to an unused port.
        options += ("port-forwarding", f'permitopen="{tunnel}"', 'permitlisten="127.0.0.1:1"')
    return f"{','.join(options)} {public_key}"


def is_permitted(grant: Grant, method: str, arguments: dict[str, Any]) -> bool:
    """Return whether a host may call a method of `Session` with these arguments."""
    if method in ("list_changes", "digest", "read"):
        return arguments["folder"] in grant.folders
    if method == "run":
        return _may_run(grant, arguments["command"])
    if method == "vote":
        return arguments["voter"] in grant.voters and _may_set_fence(grant, arguments.get("fence"))
    return method == "watch"


def _may_set_fence(grant: Grant, fence: dict[str, Any] | None) -> bool:
    """Return whether a host may store a fence, whose commands the guard will run."""
    if not fence:
        return True
    return bool(grant.user) and all(_may_run(grant, command) for step in fence.values() for command in step)


def _may_run(grant: Grant, command: dict[str, Any]) -> bool:
    return bool(grant.user) and command["user"] == grant.user
