"""The nftables table that blocks the clients of this host's database, and that no other program can remove.

The table has the flag ``owner`` (Linux 5.12), which binds it to the netlink socket that created it. The kernel skips
it in ``nft flush ruleset``, refuses changes from other programs, and removes it when this process exits. Reloading a
flushed table would not be enough: the queries that were waiting would be answered in between.

The program nft cannot own a table, because it exits at once. So this module calls the library behind it.
"""

import ctypes
from functools import cache

from holdfast.host.errors import HostError

from .settings import table_name

TABLE = table_name("self_fence")


def block_clients(port: int) -> None:
    """Drop all packets to the database's port. Raises HostError."""
    comment = 'comment "holdfast-watch: this leader may have been deposed"'
    _run_as_owner(
        f"table inet {TABLE} {{\n flags owner\n"
        f" chain input {{ type filter hook input priority -10; policy accept;\n"
        f"  tcp dport {port} counter drop {comment}\n }}\n}}\n"
    )


def unblock_clients() -> None:
    """Undo `block_clients`. Raises HostError."""
    _run_as_owner(f"delete table inet {TABLE}\n")


def _run_as_owner(script: str) -> None:
    library, context = _open_context()
    if library.nft_run_cmd_from_buffer(context, script.encode()):
        # The library has printed the reason.
        raise HostError(f"the table {TABLE} could not be changed")


@cache
def _open_context() -> tuple[ctypes.CDLL, ctypes.c_void_p]:
    """Return libnftables and a context of it, which keeps its netlink socket open until this process exits."""
    library = ctypes.CDLL("libnftables.so.1")
    library.nft_ctx_new.restype = ctypes.c_void_p
    return library, ctypes.c_void_p(library.nft_ctx_new(0))
