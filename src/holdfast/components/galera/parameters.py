"""MariaDB's variables: their valid values, which ones change without a restart, and which ones Holdfast manages.

``settings.txt`` is MariaDB 11.8's own catalogue, made by ``scripts/galera-settings``.
"""

import re
from collections.abc import Mapping
from dataclasses import dataclass
from functools import cache

from holdfast.model.parameters import ParameterProblem, Scalar, suggest_spelling
from holdfast.model.templates import read_table

_INTEGER = re.compile(r"([-+]?[0-9]+)([KMGTPE]?)", re.IGNORECASE)
_REAL = re.compile(r"[-+]?([0-9]+\.?[0-9]*|\.[0-9]+)")
_BOOLEANS = {"on": "ON", "true": "ON", "1": "ON", "off": "OFF", "false": "OFF", "0": "OFF"}
# The same text goes into option files and SQL, which treat these characters differently.
_UNSAFE = re.compile(r"[\x00-\x1f\x7f'\\]")

# Why Holdfast manages a variable itself, and the hint for a user who sets it.
_ADDRESSES = ("members and routers use it to find each other", "remove it")
_FILES = ("the programs that start the server rely on this path", "remove it")
_FIXED_AT_FIRST_START = ("it is fixed at the first start, for all members", "remove it")
_CERTIFICATES = ("the cluster's own certificates are used", "remove it")
_DURABILITY = ("no commit may be lost when all servers lose their power", "remove it")
_REPLICATION = ("replication depends on it", "remove it")
_BINLOG = ("point-in-time recovery depends on the binlog settings", "remove it")
_MEMORY = ("it has an option of its own", "give the size as buffer_pool, beside parameters")
_LOGIN = ("it would disable authentication, or block all logins", "remove it")
_MANAGED_VARIABLES = {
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
    "innodb_data_file_path": _FIXED_AT_FIRST_START,
    "innodb_data_home_dir": _FILES,
    "innodb_doublewrite": _DURABILITY,
    "innodb_flush_log_at_trx_commit": _DURABILITY,
    "innodb_force_recovery": _DURABILITY,
    "log_bin_compress": ("point-in-time recovery reads the binlog", "remove it: backups compress it"),
    "innodb_log_group_home_dir": _FILES,
    "innodb_page_size": _FIXED_AT_FIRST_START,
    "innodb_read_only": _REPLICATION,
    "innodb_undo_directory": _FILES,
    "log_error": _FILES,
    "log_slave_updates": _BINLOG,
    "lower_case_table_names": _FIXED_AT_FIRST_START,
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
# Galera's own variables that users may set: neither failover nor the other members depend on them.
_ALLOWED_WSREP_VARIABLES = {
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
    """A variable in the catalogue.

    - ``kind``: "bool", "enum", "set", "integer", "real" or "string".
    - ``values``: the choices of an enum or a set.
    - ``minimum``, ``maximum``: the range of a number.
    """

    name: str
    kind: str
    needs_restart: bool
    values: tuple[str, ...] = ()
    minimum: float = 0
    maximum: float = 0


@cache
def load_catalogue() -> Mapping[str, Parameter]:
    """Return every MariaDB variable that an option file can set, by name."""
    return {
        parameter.name: parameter
        for parameter in (_parse_entry(*line.split(" ", 3)) for line in read_table(__package__, "settings"))
    }


def _parse_entry(name: str, kind: str, takes_effect: str, constraints: str = "") -> Parameter:
    if kind in ("enum", "set"):
        return Parameter(name, kind, takes_effect == "restart", tuple(constraints.split(",")))
    minimum, maximum = map(float, constraints.split() or (0, 0))
    return Parameter(name, kind, takes_effect == "restart", (), minimum, maximum)


def normalize_name(name: str) -> str:
    """Return a variable's name as the catalogue spells it: in lower case, with underscores."""
    return name.lower().replace("-", "_")


def validate_parameter(name: str, value: Scalar) -> ParameterProblem | None:
    """Return the error if MariaDB would refuse a parameter or Holdfast manages it, otherwise None."""
    parameter = load_catalogue().get(normalize_name(name))
    if parameter is None:
        return ParameterProblem(
            f"MariaDB 11.8 has no configurable variable {name[:60]!r}",
            suggest_spelling(name, load_catalogue()),
            on_key=True,
        )
    if parameter.name.startswith("wsrep_") and parameter.name not in _ALLOWED_WSREP_VARIABLES:
        reason, hint = _REPLICATION
    elif parameter.name.startswith("ssl_"):
        reason, hint = _CERTIFICATES
    else:
        reason, hint = _MANAGED_VARIABLES.get(parameter.name, ("", ""))
    if reason:
        return ParameterProblem(f"{parameter.name} is set by Holdfast: {reason}", hint, on_key=True)
    return None if format_value(name, value) is not None else _describe_invalid_value(parameter, str(value))


def format_value(name: str, value: Scalar) -> str | None:
    """Format a value for option files and SQL statements. Returns None if MariaDB would refuse it."""
    parameter = load_catalogue()[normalize_name(name)]
    text = str(value)
    if isinstance(value, bool):
        text = "ON" if value else "OFF"
    if parameter.kind in ("integer", "real"):
        return _format_number(parameter, text)
    canonical: str | None = text
    if parameter.kind == "bool":
        canonical = _BOOLEANS.get(text.lower())
    elif parameter.kind == "enum":
        canonical = next((choice for choice in parameter.values if choice.lower() == text.lower()), None)
    elif parameter.kind == "set":
        canonical = None if _find_unknown_items(parameter, text) else text
    return None if canonical is None or _UNSAFE.search(canonical) else f"'{canonical}'"


def _find_unknown_items(parameter: Parameter, text: str) -> list[str]:
    """Return the items of a list that the variable does not accept. An item may have a switch: ``mrr=on``."""
    items = (entry.partition("=")[0].strip() for entry in text.split(","))
    return [item for item in items if item and item.lower() not in {choice.lower() for choice in parameter.values}]


def _format_number(parameter: Parameter, text: str) -> str | None:
    """Return a number with its suffix expanded, as SQL has no suffixes. None if it is invalid or out of range."""
    if parameter.kind == "real":
        return text if _REAL.fullmatch(text) and parameter.minimum <= float(text) <= parameter.maximum else None
    match = _INTEGER.fullmatch(text)
    if not match:
        return None
    number = int(match[1]) * 1024 ** " KMGTPE".index(match[2].upper() or " ")
    return str(number) if parameter.minimum <= number <= parameter.maximum else None


def _describe_invalid_value(parameter: Parameter, text: str) -> ParameterProblem:
    """Return an error that states which values the variable accepts."""
    if parameter.kind in ("integer", "real"):
        hint = "units are K, M, G and T" if parameter.kind == "integer" and parameter.maximum > 1024**2 else ""
        return ParameterProblem(
            f"{parameter.name} must be a number from {parameter.minimum:.15g} to {parameter.maximum:.15g}, "
            f"not {text[:60]!r}",
            hint,
        )
    if parameter.kind == "string":
        return ParameterProblem(f"{parameter.name} must be one line without ' and \\", 'write " instead')
    if parameter.kind == "set":
        unknown_item = next(iter(_find_unknown_items(parameter, text)), text)
        return ParameterProblem(
            f"{parameter.name} does not accept {unknown_item[:60]!r}",
            suggest_spelling(unknown_item, parameter.values),
        )
    choices = "ON or OFF" if parameter.kind == "bool" else ", ".join(parameter.values)
    return ParameterProblem(
        f"{parameter.name} must be {choices}; not {text[:60]!r}", suggest_spelling(text, parameter.values)
    )
