"""The extensions that Debian has for PostgreSQL: their packages, and what they need before they can be created.

``extension_catalogue.txt`` is made by ``scripts/postgres-extensions``. `service/extensions.py` creates them.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from functools import cache

from holdfast.model.parameters import Wrong, meant
from holdfast.model.templates import table

PRELOAD = "shared_preload_libraries"
# These work only if the server loads their library at its start. No control file says so.
_PRELOADED = {
    *("credcheck", "pg_cron", "pg_hint_plan", "pg_qualstats", "pg_show_plans", "pg_squeeze"),
    *("pg_stat_kcache", "pg_stat_statements", "pg_wait_sampling", "pgaudit", "pgauditlogtofile", "pgnodemx"),
    *("plprofiler", "powa", "set_user", "timescaledb"),
}
# It can exist in one database only, which this parameter names.
CRON, CRON_DATABASE = "pg_cron", "cron.database_name"


@dataclass(frozen=True, slots=True)
class Extension:
    """One entry of the catalogue. ``by_owner``: creating it takes no superuser."""

    name: str
    package: str
    by_owner: bool
    requires: tuple[str, ...]

    @property
    def is_preloaded(self) -> bool:
        """Whether the server must load the library of the same name at its start."""
        return self.name in _PRELOADED


@cache
def catalogue() -> Mapping[str, Extension]:
    """Return every extension by the name that CREATE EXTENSION takes."""
    lines = map(str.split, table(__package__, "extension_catalogue"))
    read = {name: (package, who == "owner", tuple(requires)) for name, package, who, *requires in lines}
    # What builds on an extension of the superuser's may have to own that one's types.
    return {
        name: Extension(name, package, by_owner and all(read[each][1] for each in requires), requires)
        for name, (package, by_owner, requires) in read.items()
    }


def with_required(names: Iterable[str]) -> tuple[Extension, ...]:
    """Return extensions with all that they require, in an order in which they can be created."""
    # Every database has plpgsql.
    named = (catalogue()[name] for name in names if name != "plpgsql")
    return tuple(dict.fromkeys(each for one in named for each in (*with_required(one.requires), one)))


def parameters_for(names: Iterable[str], given: Mapping[str, str]) -> dict[str, str]:
    """Return the parameters that extensions need, where the user's (``given``) do not say it already."""
    wanted = [each.name for each in with_required(names) if each.is_preloaded]
    own = [each.strip() for each in given.get(PRELOAD, "").split(",") if each.strip()]
    found = {PRELOAD: ",".join(dict.fromkeys((*own, *wanted)))} if set(wanted) - set(own) else {}
    if CRON in wanted:
        # Otherwise it logs in at localhost, where no member listens.
        found["cron.use_background_workers"] = given.get("cron.use_background_workers", "on")
    return found


def unknown(name: str) -> Wrong | None:
    """Return what is wrong with a name that is not in the catalogue; None for one that is."""
    if name in catalogue():
        return None
    hint = meant(name, catalogue()) or "docs/how-to/extensions.md says which there are"
    return Wrong(f"Debian has no extension {name[:60]!r} for PostgreSQL 17", hint)
