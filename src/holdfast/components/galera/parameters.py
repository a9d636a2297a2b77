"""MariaDB's variables: what each takes, which of them a running server takes, and which belong to the cluster.

``settings.txt`` is MariaDB 11.8's own catalogue, made by ``scripts/galera-settings``.
"""

import re
from collections.abc import Mapping
from dataclasses import dataclass
from functools import cache

from holdfast.model.parameters import Scalar, Wrong, meant
from holdfast.model.templates import table

_INTEGER = re.compile(r"([-+]?[0-9]+)([KMGTPE]?)", re.IGNORECASE)
_REAL = re.compile(r"[-+]?([0-9]+\.?[0-9]*|\.[0-9]+)")
_BOOLEANS = {"on": "ON", "true": "ON", "1": "ON", "off": "OFF", "false": "OFF", "0": "OFF"}
# One text is read by option files and by SQL, which do not agree on these.
_UNSAFE = re.compile(r"[\x00-\x1f\x7f'\\]")

# What this component sets, by reason; and what rules it instead.
_ADDRESSES = ("members and routers find each other by it", "remove it")
_FILES = ("the programs that start the server look there", "remove it")
_FIRST = ("it must be the same since the first start on all members", "remove it")
_CERTIFICATES = ("the cluster's own certificates are used", "remove it")
_DURABILITY = ("no commit may be lost when all servers lose their power", "remove it")
_REPLICATION = ("replication depends on it", "remove it")
_BINLOG = ("point-in-time recovery depends on the binlog as it is", "remove it")
_MEMORY = ("it has an option of its own", "give the size as buffer_pool, beside parameters")
_LOGIN = ("nobody would have to log in, or nobody could", "remove it")
_OWNED = {
    "auto_increment_increment": _REPLICATION,
    "auto_increment_offset": _REPLICATION,
    "basedir": _FILES,
    "bind_address": _ADDRESSES,
    "binlog_alter_two_phase": _BINLOG,
    "binlog_checksum": _BINLOG,
    "binlog_format": _REPLICATION,
    "datadir": _FILES,
    "default_storage_engine": _REPLICATION,
    "encrypt_binlog": _BINLOG,
    "enforce_storage_engine": _REPLICATION,
    "extra_port": _ADDRESSES,
    "gtid_domain_id": _BINLOG,
    "init_file": _BINLOG,
    "innodb_autoinc_lock_mode": _REPLICATION,
    "innodb_buffer_pool_size": _MEMORY,
    "innodb_data_file_path": _FIRST,
    "innodb_data_home_dir": _FILES,
    "innodb_doublewrite": _DURABILITY,
    "innodb_flush_log_at_trx_commit": _DURABILITY,
    "innodb_force_recovery": _DURABILITY,
    "log_bin_compress": ("point-in-time recovery reads the binlog", "remove it: backups compress it"),
    "innodb_log_group_home_dir": _FILES,
    "innodb_page_size": _FIRST,
    "innodb_read_only": _REPLICATION,
    "innodb_undo_directory": _FILES,
    "log_error": _FILES,
    "log_slave_updates": _BINLOG,
    "lower_case_table_names": _FIRST,
    "pid_file": _FILES,
    "port": _ADDRESSES,
    "read_only": _REPLICATION,
    "require_secure_transport": _CERTIFICATES,
    "server_id": _BINLOG,
    "skip_grant_tables": _LOGIN,
    "skip_name_resolve": _ADDRESSES,
    "skip_networking": _LOGIN,
    "socket": _FILES,
    "sync_binlog": _DURABILITY,
    "transaction_read_only": _REPLICATION,
}
# Of Galera's own variables these change nothing that failover or the other members hang on.
_FREE = {
    "wsrep_log_conflicts",
    "wsrep_max_ws_rows",
    "wsrep_max_ws_size",
    "wsrep_retry_autocommit",
    "wsrep_slave_threads",
    "wsrep_sync_wait",
    "wsrep_trx_fragment_size",
    "wsrep_trx_fragment_unit",
}


@dataclass(frozen=True, slots=True)
class Parameter:
    """One entry of the catalogue. ``at_start``: only a server that starts reads it."""

    name: str
    kind: str
    at_start: bool
    values: tuple[str, ...] = ()
    least: float = 0
    most: float = 0


@cache
def catalogue() -> Mapping[str, Parameter]:
    """Return every variable of MariaDB that can stand in a file, by its name."""
    return {each.name: each for each in (_entry(*line.split(" ", 3)) for line in table(__package__, "settings"))}


def _entry(name: str, kind: str, when: str, rest: str = "") -> Parameter:
    if kind in ("enum", "set"):
        return Parameter(name, kind, when == "restart", tuple(rest.split(",")))
    least, most = map(float, rest.split() or (0, 0))
    return Parameter(name, kind, when == "restart", (), least, most)


def plain(name: str) -> str:
    """Return the name by which the catalogue knows a variable: capitals and the kind of dash do not matter."""
    return name.lower().replace("-", "_")


def fault_of(name: str, value: Scalar) -> Wrong | None:
    """Return what MariaDB would refuse, or the cluster would suffer from; None when it is right."""
    known = catalogue().get(plain(name))
    if known is None:
        return Wrong(f"MariaDB 11.8 has no variable {name[:60]!r} for files", meant(name, catalogue()), on_key=True)
    if known.name.startswith("wsrep_") and known.name not in _FREE:
        reason, hint = _REPLICATION
    else:
        reason, hint = _CERTIFICATES if known.name.startswith("ssl_") else _OWNED.get(known.name, ("", ""))
    if reason:
        return Wrong(f"{known.name} is set by Holdfast: {reason}", hint, on_key=True)
    return None if written(name, value) is not None else _refusal(known, str(value))


def written(name: str, value: Scalar) -> str | None:
    """Return a value as it stands in an option file and in a statement; None when MariaDB would refuse it."""
    known = catalogue()[plain(name)]
    text = ("ON" if value else "OFF") if isinstance(value, bool) else str(value)
    if known.kind in ("integer", "real"):
        return _number(known, text)
    word: str | None = text
    if known.kind == "bool":
        word = _BOOLEANS.get(text.lower())
    elif known.kind == "enum":
        word = next((each for each in known.values if each.lower() == text.lower()), None)
    elif known.kind == "set":
        word = None if _strange(known, text) else text
    return None if word is None or _UNSAFE.search(word) else f"'{word}'"


def _strange(known: Parameter, text: str) -> list[str]:
    """Return the words of a list that are none of the variable's; one may be switched: ``mrr=on``."""
    words = (each.partition("=")[0].strip() for each in text.split(","))
    return [word for word in words if word and word.lower() not in {each.lower() for each in known.values}]


def _number(known: Parameter, text: str) -> str | None:
    """Return a number without a suffix, which statements do not know; None when it is none, or out of range."""
    if known.kind == "real":
        return text if _REAL.fullmatch(text) and known.least <= float(text) <= known.most else None
    found = _INTEGER.fullmatch(text)
    if not found:
        return None
    number = int(found[1]) * 1024 ** " KMGTPE".index(found[2].upper() or " ")
    return str(number) if known.least <= number <= known.most else None


def _refusal(known: Parameter, text: str) -> Wrong:
    """Say what a variable takes instead."""
    if known.kind in ("integer", "real"):
        hint = "units are K, M, G and T" if known.kind == "integer" and known.most > 1024**2 else ""
        return Wrong(
            f"{known.name} must be a number from {known.least:.15g} to {known.most:.15g}, not {text[:60]!r}", hint
        )
    if known.kind == "string":
        return Wrong(f"{known.name} must be one line without ' and \\", 'write " instead')
    if known.kind == "set":
        strange = next(iter(_strange(known, text)), text)
        return Wrong(f"{known.name} knows no {strange[:60]!r}", meant(strange, known.values))
    words = "ON or OFF" if known.kind == "bool" else ", ".join(known.values)
    return Wrong(f"{known.name} must be {words}; not {text[:60]!r}", meant(text, known.values))
