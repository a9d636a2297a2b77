"""Check the PostgreSQL parameters in a cluster file: errors, and values that are risky."""

import math
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from functools import cache

from holdfast.common.finding import Finding
from holdfast.config.options.parameters import (
    ParameterProblem,
    Risk,
    Scalar,
    above,
    below,
    find_risky_parameters,
    one_of,
    other_than,
    outside,
    suggest_spelling,
)
from holdfast.config.spec import Layer
from holdfast.core.contract.templates import read_table
from holdfast.engines.database.postgres import extensions

# The syntax of a name in postgresql.conf. A name with a dot belongs to an extension, and cannot be validated here.
_NAME = re.compile(r"[A-Za-z_][A-Za-z0-9_]*(\.[A-Za-z_][A-Za-z0-9_]*)?")
_NUMBER = re.compile(
    r"[ \t]*(?P<number>[-+]?(?:0[xX][0-9a-fA-F]+|(?:[0-9]+\.?[0-9]*|\.[0-9]+)(?:[eE][-+]?[0-9]+)?))"
    r"[ \t]*(?P<unit>[A-Za-z]*)[ \t]*"
)
_CONTROL_CHARACTER = re.compile(r"[\x00-\x08\x0a-\x1f\x7f]")
_OCTAL = re.compile(r"[-+]?0[0-9]+")
# The size of each unit, for converting a value into its parameter's unit.
_BYTES_PER_UNIT = {"B": 1, "kB": 1024, "8kB": 8192, "MB": 1024**2, "GB": 1024**3, "TB": 1024**4}
_SECONDS_PER_UNIT = {"us": 1e-6, "ms": 1e-3, "s": 1, "min": 60, "h": 3600, "d": 86400}
# The words for a boolean value. PostgreSQL also accepts any unambiguous prefix of them.
_BOOLEANS = {"true": "on", "yes": "on", "on": "on", "1": "on", "false": "off", "no": "off", "off": "off", "0": "off"}
_KIND_DESCRIPTIONS = {"string": "text in quotes", "integer": "a whole number", "real": "a number"}
# Patroni ignores a value below these minimums, and uses its own default instead.
_PATRONI_MINIMUMS = {
    "max_connections": 25,
    "max_locks_per_transaction": 32,
    "max_replication_slots": 4,
    "max_wal_senders": 3,
    "max_worker_processes": 2,
    "wal_keep_size": 16,
}
_ON, _OFF = one_of("on"), one_of("off")
_PER_SESSION_REMEDY = "remove it, and set it in the sessions that need it"
RISKS = (
    Risk(
        "zero_damaged_pages|ignore_(checksum_failure|invalid_pages)|data_sync_retry",
        _ON,
        "PostgreSQL would continue with damaged data, and lose rows without an error",
    ),
    Risk(
        "allow_(system_table_mods|in_place_tablespaces)|ignore_system_indexes|exit_on_error|send_abort_for_.*"
        "|(pre|post)_auth_delay|debug_(discard_caches|io_direct|parallel_query)|wal_consistency_checking",
        other_than("off", "0", ""),
        "this is for debugging or repairing PostgreSQL, and harms a server in production",
    ),
    Risk("autovacuum|track_counts", _OFF, "without autovacuum, tables grow without limit and queries slow down"),
    Risk("autovacuum_naptime", above(3600), "autovacuum would hardly run: tables grow and queries slow down"),
    Risk("session_replication_role", one_of("replica"), "foreign keys and triggers are ignored", _PER_SESSION_REMEDY),
    Risk("standard_conforming_strings", _OFF, "backslashes in strings become escapes, which invites SQL injection"),
    Risk("lo_compat_privileges", _ON, "every user can read and change all large objects"),
    Risk("row_security", _OFF, "queries on tables with row security policies fail", _PER_SESSION_REMEDY),
    Risk("enable_(seqscan|indexscan)", _OFF, "this forces bad plans on all queries", _PER_SESSION_REMEDY),
    Risk("log_statement", one_of("all", "mod"), "the log gets every statement, with personal data and passwords"),
    Risk(
        "log_min_duration_statement",
        one_of("0"),
        "the log gets every statement",
        "write 500ms to log only slow statements",
    ),
    Risk("debug_print_.*|log_.*_stats", _ON, "every query floods the log"),
    Risk("log_min_messages", lambda level: level.startswith("debug"), "every query floods the log"),
    Risk("log_min_messages", one_of("fatal", "panic"), "errors no longer reach the log"),
    Risk("logging_collector", _ON, "the log goes to files that holdfast logs does not read and nobody deletes"),
    Risk(
        "(statement|lock|transaction|idle_session|idle_in_transaction_session)_timeout",
        below(1000),
        "a timeout of less than a second aborts ordinary work; a number without a unit means milliseconds",
        "give it a unit, such as 30s",
    ),
    Risk(
        "wal_(sender|receiver)_timeout",
        outside(2000, 60_000),
        "if too short, replication drops working connections; if too long, it keeps dead ones",
    ),
    Risk("tcp_user_timeout", below(1000), "a short delay in the network drops connections"),
    Risk(
        "wal_retrieve_retry_interval", above(30_000), "a replica stays behind for a long time after each interruption"
    ),
    Risk("max_standby_.*_delay", outside(0, 30_000), "one long query on a replica can hold up a failover"),
    Risk("max_slot_wal_keep_size", one_of("-1"), "a replica that is down makes the leader's disk fill with WAL"),
    Risk("temp_file_limit", one_of("-1"), "one query can fill the database's disk"),
    Risk("temp_file_limit", one_of("0"), "every query that needs a temporary file fails"),
    Risk("archive_timeout", outside(1, 900), "on a quiet day, commits may not reach the backups for a long time"),
    Risk(
        "archive_mode",
        other_than("off", "false", "no", "0"),
        "WAL fills the disk whenever archiving fails",
        "write `backup: {}` under `layers` instead",
    ),
    Risk("checkpoint_timeout", above(3600), "recovery after a crash may have hours of WAL to replay"),
    Risk("max_wal_size", below(64), "PostgreSQL would write checkpoints all the time"),
    Risk("wal_keep_size|(min|max)_wal_size", above(100 * 1024), "WAL may take over 100 GB of the database's disk"),
    Risk("search_path", one_of(""), "applications no longer find their tables", _PER_SESSION_REMEDY),
    Risk("commit_delay", above(10_000), "commits wait this long under load"),
    Risk(
        "shared_buffers",
        below(2048),
        "this value is less than 16MB; a number without a unit means pages of 8kB",
        "write 256MB or more",
    ),
    Risk("work_mem", above(512 * 1024), "each sort of each session may take this much memory", _PER_SESSION_REMEDY),
    Risk("max_connections", above(2000), "each connection is a process, and this many can exhaust the memory"),
    Risk("superuser_reserved_connections", one_of("0"), "applications can take all connections and lock Patroni out"),
    Risk("(superuser_)?reserved_connections", above(20), "applications cannot use these connections"),
    Risk("huge_pages", _ON, "PostgreSQL does not start unless the server has huge pages reserved", "write `try`"),
    Risk("unix_socket_(group|permissions)|dynamic_library_path", other_than(""), "Holdfast relies on the default"),
    Risk("default_tablespace|temp_tablespaces", other_than("", "pg_default"), "Holdfast creates no tablespaces"),
)
# Libraries that come with the server and are not extensions.
_BUNDLED_LIBRARIES = {"auth_delay", "auto_explain", "passwordcheck", "plpgsql"}


@dataclass(frozen=True, slots=True)
class Parameter:
    """One entry of the catalogue.

    - ``kind``, ``context``: the columns ``vartype`` and ``context`` of pg_settings.
    - ``values``: the permitted values of an enum.
    - ``unit``: the unit of ``minimum`` and ``maximum``, and of a value that is written without a unit.
    """

    name: str
    kind: str
    context: str
    values: tuple[str, ...] = ()
    minimum: float = 0
    maximum: float = 0
    unit: str = ""


@cache
def catalogue(version: int) -> Mapping[str, Parameter]:
    """Return every built-in PostgreSQL parameter by its lowercase name."""
    lines = read_table(__package__, f"parameter_catalogue_{version}")
    parameters = (_parse_entry(*line.split(" ", 3)) for line in lines)
    return {parameter.name.lower(): parameter for parameter in parameters}


def _parse_entry(name: str, kind: str, context: str, constraints: str = "") -> Parameter:
    if kind == "enum":
        return Parameter(name, kind, context, tuple(constraints.split(",")))
    if kind not in ("integer", "real"):
        return Parameter(name, kind, context)
    minimum, maximum, *units = constraints.split()
    unit = units[0] if units else ""
    effective_minimum = max(float(minimum), _PATRONI_MINIMUMS.get(name, -math.inf))
    return Parameter(name, kind, context, (), effective_minimum, float(maximum), unit)


def needs_restart(name: str, version: int) -> bool:
    """Return whether changing a parameter requires a restart."""
    parameter = catalogue(version).get(name.lower())
    return parameter is not None and parameter.context == "postmaster"


def format_value(name: str, value: Scalar, version: int) -> str:
    """Format a value so that both PostgreSQL and Patroni accept it."""
    if isinstance(value, bool):
        return "on" if value else "off"
    text, parameter = str(value), catalogue(version).get(name.lower())
    if parameter and parameter.kind == "bool":
        return _parse_boolean(text) or text
    return text


def check_parameter(name: str, value: Scalar, version: int) -> ParameterProblem | None:
    """Return why PostgreSQL would refuse a parameter, or why Patroni would ignore it; None if it is valid."""
    if not _NAME.fullmatch(name):
        hint = "use letters, digits and _, with one dot after an extension's name"
        return ParameterProblem(f"{name[:60]!r} is not a valid PostgreSQL parameter name", hint, on_key=True)
    text = format_value(name, value, version)
    if _CONTROL_CHARACTER.search(text):
        return ParameterProblem(f"{name} must be one line of text")
    parameter = catalogue(version).get(name.lower())
    if parameter is None:
        return None if "." in name else _unknown_parameter_error(name, version)
    if parameter.context == "internal":
        return ParameterProblem(f"{parameter.name} cannot be set: it is read-only", "remove it", on_key=True)
    if isinstance(value, bool) and parameter.kind in _KIND_DESCRIPTIONS:
        return ParameterProblem(
            f"{parameter.name} must be {_KIND_DESCRIPTIONS[parameter.kind]}, not {str(value).lower()}"
        )
    return _check_value(parameter, text)


def _unknown_parameter_error(name: str, version: int) -> ParameterProblem:
    hint = suggest_spelling(name, (parameter.name for parameter in catalogue(version).values()))
    extension_hint = "write an extension's parameter as extension.name"
    return ParameterProblem(f"PostgreSQL {version} has no parameter {name!r}", hint or extension_hint, on_key=True)


def _check_value(parameter: Parameter, text: str) -> ParameterProblem | None:
    if parameter.kind == "bool":
        if _parse_boolean(text):
            return None
        return ParameterProblem(f"{parameter.name} must be on or off, not {text[:60]!r}")
    if parameter.kind == "enum":
        return _check_enum(parameter, text)
    return _check_number(parameter, text) if parameter.kind in ("integer", "real") else None


def _parse_boolean(text: str) -> str:
    """Return "on" or "off" for an unambiguous prefix of a boolean word, and "" for anything else."""
    meanings = {meaning for word, meaning in _BOOLEANS.items() if text and word.startswith(text.lower())}
    return meanings.pop() if len(meanings) == 1 else ""


def _check_enum(parameter: Parameter, text: str) -> ParameterProblem | None:
    # An enum that includes on and off also accepts their synonyms.
    accepted_words = set(parameter.values)
    if {"on", "off"} <= accepted_words:
        accepted_words.update(_BOOLEANS)
    if text.lower() in {word.lower() for word in accepted_words}:
        return None
    choices = ", ".join(choice or repr(choice) for choice in parameter.values)
    return ParameterProblem(
        f"{parameter.name} must be one of {choices}; not {text[:60]!r}", suggest_spelling(text, parameter.values)
    )


def _check_number(parameter: Parameter, text: str) -> ParameterProblem | None:
    number = _parse_number(parameter, text)
    if number is None:
        units = ", ".join(unit for unit in _units(parameter) if unit.isalpha())
        hint = f"units are {units}" if units else "this parameter takes no unit"
        return ParameterProblem(
            f"{parameter.name} must be {_KIND_DESCRIPTIONS[parameter.kind]}, not {text[:60]!r}", hint
        )
    if parameter.minimum <= number <= parameter.maximum:
        return None
    unit = f" {parameter.unit}" if parameter.unit else ""
    return ParameterProblem(
        f"{parameter.name} must be {parameter.minimum:.15g} to {parameter.maximum:.15g}{unit}, not {text[:60]!r}"
    )


def _units(parameter: Parameter) -> Mapping[str, float]:
    return next((units for units in (_BYTES_PER_UNIT, _SECONDS_PER_UNIT) if parameter.unit in units), {})


def numeric_value(name: str, value: Scalar, version: int) -> float | None:
    """Return a value as PostgreSQL reads it, in the parameter's own unit; None if it is not a number."""
    return _parse_number(catalogue(version)[name.lower()], str(value))


def _parse_number(parameter: Parameter, text: str) -> float | None:
    match = _NUMBER.fullmatch(text)
    units = _units(parameter)
    if not match or (match["unit"] and match["unit"] not in units):
        return None
    digits = match["number"]
    number: float
    try:
        if "x" in digits.lower():
            number = int(digits, 16)
        elif parameter.kind == "integer" and _OCTAL.fullmatch(digits):
            number = int(digits, 8)
        else:
            number = float(digits)
    except ValueError:
        return None
    if match["unit"]:
        number *= units[match["unit"]] / units[parameter.unit]
    return round(number) if parameter.kind == "integer" and math.isfinite(number) else number


def parameter_risks(
    layer: Layer, parameters: Mapping[str, Scalar], extension_names: tuple[str, ...], version: int
) -> Iterator[Finding]:
    """Yield a finding for each harmful value among a layer's valid parameters."""
    values = {
        name.lower(): _normalise_value(name, value, version)
        for name, value in parameters.items()
        if name.lower() in catalogue(version)
    }
    yield from find_risky_parameters(layer, values, RISKS)
    # Report preloaded libraries that no package installs. pg_stat_statements comes in the server's own package, so
    # listing it here makes all libraries of that package count as installed.
    installed_extensions = extensions.resolve_dependencies(("pg_stat_statements", *extension_names), version)
    packages = {extension.package for extension in installed_extensions}
    installed_libraries = _BUNDLED_LIBRARIES | {
        name for name, extension in extensions.catalogue(version).items() if extension.package in packages
    }
    for name in (key for key in values if key.endswith("_preload_libraries")):
        for entry in values[name].replace(",", " ").split():
            # Reduce an entry such as "$libdir/postgis-3.so" to "postgis".
            library = entry.strip('"').removeprefix("$libdir/").removesuffix(".so").partition("-")[0]
            if library not in installed_libraries:
                remedy = (
                    "list it under `extensions` instead" if library in extensions.catalogue(version) else "remove it"
                )
                problem = f"nothing in the cluster file installs {library}, and PostgreSQL fails without it"
                yield Finding(problem, f"layers.{layer.name}.parameters.{name}", remedy)


def _normalise_value(name: str, value: Scalar, version: int) -> str:
    is_number = catalogue(version)[name.lower()].kind in ("integer", "real")
    return str(numeric_value(name, value, version)) if is_number else format_value(name, value, version).lower()
