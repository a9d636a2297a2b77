"""MariaDB's variables: their valid values, which ones change without a restart, and which ones Holdfast manages.

``settings.txt`` is MariaDB 11.8's own catalogue, made by ``scripts/galera-settings``.
"""

import re
from collections.abc import Mapping
from dataclasses import dataclass
from functools import cache

from holdfast.config.options.parameters import ParameterProblem, Scalar, suggest_spelling
from holdfast.core.contract.templates import read_table

_INTEGER = re.compile(r"([-+]?[0-9]+)([KMGTPE]?)", re.IGNORECASE)
_REAL = re.compile(r"[-+]?([0-9]+\.?[0-9]*|\.[0-9]+)")
_BOOLEANS = {"on": "ON", "true": "ON", "1": "ON", "off": "OFF", "false": "OFF", "0": "OFF"}
# The characters that a value must not contain. A value is written both to option files and into SQL statements, and
# the two formats treat these characters differently.
_UNSAFE = re.compile(r"[\x00-\x1f\x7f'\\]")

# The variables that Holdfast manages itself. Maps the reason shown to the user to a pattern of variable names.
_MANAGED_VARIABLES = {
    "members and routers use it to find each other": "bind_address|extra_port|port|skip_name_resolve",
    "the programs that start the server rely on this path": (
        "basedir|datadir|innodb_data_home_dir|innodb_log_group_home_dir|innodb_undo_directory|log_error|pid_file"
        "|socket"
    ),
    "it is fixed at the first start, for all members": (
        "innodb_data_file_path|innodb_page_size|lower_case_table_names"
    ),
    "the cluster's own certificates are used": "require_secure_transport|ssl_.*",
    "another value could lose commits if all servers lose their power": (
        "innodb_doublewrite|innodb_flush_log_at_trx_commit|innodb_force_recovery|sync_binlog"
    ),
    "replication depends on it": (
        "auto_increment_increment|auto_increment_offset|binlog_format|default_storage_engine|enforce_storage_engine"
        "|innodb_autoinc_lock_mode|innodb_read_only|read_only|transaction_read_only|wsrep_.*"
    ),
    "point-in-time recovery depends on the binlog settings": (
        "binlog_alter_two_phase|binlog_checksum|encrypt_binlog|gtid_domain_id|init_file|log_slave_updates|server_id"
    ),
    "point-in-time recovery reads the binlog": "log_bin_compress",
    "it has an option of its own": "innodb_buffer_pool_size",
    "it would disable authentication, or block all logins": "skip_grant_tables|skip_networking",
}
# Hints for particular managed variables. The default hint is "remove it".
_HINTS = {
    "innodb_buffer_pool_size": "give the size as `buffer_pool`, beside `parameters`",
    "log_bin_compress": "remove it: the backups compress the binlog",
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
    """A MariaDB variable. The cluster file sets variables under ``parameters``.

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
    parameters = (_parse_entry(*line.split(" ", 3)) for line in read_table(__package__, "settings"))
    return {parameter.name: parameter for parameter in parameters}


def _parse_entry(name: str, kind: str, takes_effect: str, constraints: str = "") -> Parameter:
    needs_restart = takes_effect == "restart"
    if kind in ("enum", "set"):
        return Parameter(name, kind, needs_restart, values=tuple(constraints.split(",")))
    minimum, maximum = map(float, constraints.split() or (0, 0))
    return Parameter(name, kind, needs_restart, minimum=minimum, maximum=maximum)


def normalize_name(name: str) -> str:
    """Return a variable's name as the catalogue spells it: in lower case, with underscores."""
    return name.lower().replace("-", "_")


def validate_parameter(name: str, value: Scalar) -> ParameterProblem | None:
    """Return a problem if the name or value is invalid, or if Holdfast manages the variable; otherwise None."""
    parameter = load_catalogue().get(normalize_name(name))
    if parameter is None:
        message = f"MariaDB 11.8 has no configurable variable {name[:60]!r}"
        return ParameterProblem(message, suggest_spelling(name, load_catalogue()), on_key=True)
    for reason, pattern in _MANAGED_VARIABLES.items():
        if re.fullmatch(pattern, parameter.name) and parameter.name not in _ALLOWED_WSREP_VARIABLES:
            hint = _HINTS.get(parameter.name, "remove it")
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
    """Return the items of a list that the variable does not accept. An item may have a value: ``mrr=on``."""
    items = (entry.partition("=")[0].strip() for entry in text.split(","))
    return [item for item in items if item and item.lower() not in {choice.lower() for choice in parameter.values}]


def _format_number(parameter: Parameter, text: str) -> str | None:
    """Return a number with its suffix expanded, as SQL has no suffixes. None if it is invalid or out of range."""
    if parameter.kind == "real":
        return text if _REAL.fullmatch(text) and parameter.minimum <= float(text) <= parameter.maximum else None
    match = _INTEGER.fullmatch(text)
    if not match:
        return None
    exponent = ("", "K", "M", "G", "T", "P", "E").index(match[2].upper())
    number = int(match[1]) * 1024**exponent
    return str(number) if parameter.minimum <= number <= parameter.maximum else None


def _describe_invalid_value(parameter: Parameter, text: str) -> ParameterProblem:
    """Return a problem that states which values the variable accepts."""
    if parameter.kind in ("integer", "real"):
        hint = "units are K, M, G and T" if parameter.kind == "integer" and parameter.maximum > 1024**2 else ""
        return ParameterProblem(
            f"{parameter.name} must be a number from {parameter.minimum:.15g} to {parameter.maximum:.15g}, "
            f"not {text[:60]!r}",
            hint,
        )
    if parameter.kind == "string":
        return ParameterProblem(
            f"{parameter.name} must be one line without single quotes or backslashes", "use double quotes"
        )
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
