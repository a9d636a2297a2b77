"""Find what would give the application other answers after an import, whether from a dump or from a running server.

Each trap comes with a query that returns the names of the affected objects; they replace the {} in the trap's text.
In the cluster, one role owns all objects and serves the application. Most traps follow from that.
"""
# ruff: noqa: S608

import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace

from holdfast.core.contract.hooks.live_import import Trap
from holdfast.engines.database.postgres.database_settings import PORTABLE_SETTINGS
from holdfast.engines.database.postgres.dump_schemas import FORMER_SUFFIX, RELATIONS
from holdfast.engines.database.postgres.quoting import quote_identifier, quote_literal

# The line by which a dump states that the application logged in as the owner of everything. Every export has it.
SOLE_OWNER_LINE = "-- The application owns every table."
# The start of the line by which an export names its database's collation.
LOCALE_PREFIX = "-- Collation: "
# The settings that change answers, but that a database's owner cannot store: locales, and those with a dot.
_SERVER_SETTINGS = r"lc_(monetary|numeric|time)|(?!auto_explain|pgaudit|pg_stat_|rds\.).*\..*"
# Heroku and Supabase put these schemas on the search path by means that no dump shows.
HOSTERS_SCHEMAS = ("heroku_ext", "extensions")
# The locale of ICU that sorts most like glibc's en_US.UTF-8: spaces, punctuation and symbols only break ties.
LIKE_EN_US = "en-US-u-ka-shifted-ks-level4-kv-symbol"
# Pooled sessions would keep their old settings.
END_SESSIONS_SQL = """SELECT pg_terminate_backend(pid) FROM pg_stat_activity
    WHERE datname = current_database() AND usename = session_user AND pid <> pg_backend_pid()"""

_FORCED = f"SELECT oid, relname, name FROM {RELATIONS} WHERE relforcerowsecurity"
_UNFORCED_TRAP = Trap(
    "the application will own these tables, and so bypass their row security: {}",
    "if it relies on the policies, run ALTER TABLE … FORCE ROW LEVEL SECURITY on the old database, and otherwise "
    f"DISABLE ROW LEVEL SECURITY. If it logged in as their owner, a plain dump may begin with: {SOLE_OWNER_LINE}",
)
_OWNERS_RIGHTS_QUERY = f"""SELECT name FROM {RELATIONS} WHERE relkind IN ('v', 'm')
    AND coalesce(reloptions::text, '') !~* 'security_invoker=(t|on|y|1)' AND oid IN (
        SELECT ev_class FROM pg_rewrite JOIN pg_depend ON classid = pg_rewrite.tableoid AND objid = pg_rewrite.oid
        JOIN ({_FORCED}) AS forced ON refclassid = 'pg_class'::regclass AND refobjid = forced.oid)
    UNION SELECT pg_proc.oid::regproc::text FROM pg_proc, ({_FORCED}) AS forced
    WHERE CASE WHEN prosecdef THEN strpos(lower(pg_get_functiondef(pg_proc.oid)), lower(relname)) > 0 END
        AND pronamespace IN (SELECT oid FROM pg_namespace WHERE nspname !~ '{FORMER_SUFFIX}$')"""
# The server prints these expressions itself, so all their strings have the same simple form.
_ROLE_NAME_QUERY = f"""SELECT name FROM (
        SELECT name, concat_ws(' ', pg_get_expr(polqual, polrelid), pg_get_expr(polwithcheck, polrelid), (
            SELECT string_agg(upper(prosrc), ' ') FROM pg_proc JOIN pg_depend ON refobjid = pg_proc.oid
            WHERE refclassid = pg_proc.tableoid AND classid = pg_policy.tableoid AND objid = pg_policy.oid))
        FROM ({_FORCED}) AS forced JOIN pg_policy ON polrelid = forced.oid
        UNION ALL SELECT name, pg_get_viewdef(oid) FROM {RELATIONS} WHERE relkind = 'v') AS code (name, expression)
    WHERE regexp_replace(expression, $$'[^']*'|"[^"]*"$$, '', 'g')
        ~ '[[:<:]](CURRENT_USER|SESSION_USER|CURRENT_ROLE|USER|pg_has_role|PG_HAS_ROLE)[[:>:]]'"""
_UNKNOWN_ORDER_TRAP = Trap(
    "the dump does not name its sort order, which matters for {}",
    "dump again with pg_dump -Fc or --create, or give the database layer a `collation` "
    "(docs/how-to/move-in-postgres.md). To sort by code point (Z before a), write `collation: C.UTF-8`",
)
# Sorting more rows than this would take too long, so their order is assumed to matter.
_SORTED_ROWS_MAX = 100_000
# Finds a column whose values a language would sort differently than the database, if that sorts by code point.
# ICU stands for the languages. Those of glibc also skip spaces and punctuation.
_LOCALE_DEPENDENT_QUERY = f"""SELECT format('%s.%I', name, attname)
    FROM {RELATIONS} JOIN pg_attribute ON attrelid = relation.oid
    WHERE CASE WHEN relkind = 'r' AND NOT attisdropped
        AND (attcollation = '"default"'::regcollation OR atttypid IN ('json'::regtype, 'jsonb'::regtype))
        AND (SELECT datlocprovider <> 'i' FROM pg_database WHERE datname = current_database())
    THEN query_to_xml(format($$SELECT FROM (SELECT %I::text AS t FROM %s LIMIT {_SORTED_ROWS_MAX}) AS sample
        HAVING count(*) = {_SORTED_ROWS_MAX}
        OR array_agg(t ORDER BY t) <> array_agg(t ORDER BY t COLLATE "und-x-icu")
        OR array_agg(t ORDER BY t)
            <> array_agg(t ORDER BY regexp_replace(t COLLATE "und-x-icu", '[^[:alnum:]]', '', 'g'), t)$$,
        attname, name), false, true, '')::text <> '' END LIMIT 1"""


@dataclass(slots=True)
class Origin:
    """What is known about the old database apart from its objects, whose traps are found by queries.

    - ``roles``: those that own tables or have privileges on them. The application logged in as one of them.
    - ``has_all_roles``: ``roles`` is complete. That is never certain for a dump, which may omit privileges.
    - ``is_sole_owner``: the dump has `SOLE_OWNER_LINE`.
    - ``resembles_export``: it is from Debian's own server, and was made with --no-tablespaces.
    - ``locale``: the database's collation; "" if a dump does not name it.
    - ``settings``: the values, as SQL, that each role has stored. Those of the role "" apply to all.
    - ``lost_policies``: the tables with a policy that could not be created.
    """

    roles: set[str] = field(default_factory=set)
    function_owners: set[str] = field(default_factory=set)
    has_all_roles: bool = False
    is_sole_owner: bool = False
    resembles_export: bool = False
    schemas: set[str] = field(default_factory=set)
    encoding: str = "UTF8"
    locale: str = ""
    settings: dict[str, dict[str, str]] = field(default_factory=dict)
    lost_policies: set[str] = field(default_factory=set)

    @property
    def sorts_by_language(self) -> bool:
        """Whether the old database is known to sort text differently than by code point."""
        return not re.fullmatch(r"|(C|POSIX|PG_UNICODE_FAST)(\..*)?", self.locale)

    def find_values(self, pattern: str) -> dict[str, set[str]]:
        """Return the values that the roles have for each matching setting. "" stands for the default."""
        per_role = [self.settings.get("", {}) | self.settings.get(role, {}) for role in self.roles or {""}]
        names = {name for settings in per_role for name in settings if re.fullmatch(pattern, name)}
        return {name: {settings.get(name, "") for settings in per_role} for name in sorted(names)}


def is_setting_kept(name: str) -> bool:
    """Return whether an import keeps a setting or stops because of it, as opposed to leaving it out."""
    return bool(re.fullmatch(f"{PORTABLE_SETTINGS}|{_SERVER_SETTINGS}", name))


def choose_settings(origin: Origin) -> dict[str, str]:
    """Return the settings, as SQL values, under which the application's queries keep their meaning."""
    settings = {name: max(values) for name, values in origin.find_values(PORTABLE_SETTINGS).items()}
    if origin.encoding not in ("UTF8", "SQL_ASCII"):
        # A client that names no encoding has always sent and received text in the database's encoding.
        settings.setdefault("client_encoding", quote_literal(origin.encoding))
    is_path_known = origin.has_all_roles or origin.is_sole_owner
    hosters_schemas = [] if is_path_known else [schema for schema in HOSTERS_SCHEMAS if schema in origin.schemas]
    # In a search path, $user stands for the schema that is named after the role, whose name changes.
    own_schemas = origin.roles & origin.schemas
    if hosters_schemas or own_schemas:
        path = settings.get("search_path") or ", ".join(map(quote_literal, ("$user", "public", *hosters_schemas)))
        own_schema = quote_literal(min(own_schemas, default="$user"))
        settings["search_path"] = path.replace('"$user"', "'$user'").replace("'$user'", own_schema)
    return settings


def build_settings_sql(settings: Mapping[str, str], database: str) -> list[str]:
    """Return the statements that store the result of `choose_settings`. They contain untrusted text."""
    prefix = f"ALTER DATABASE {quote_identifier(database)} SET"
    return [f"{prefix} {name} TO {value}" for name, value in settings.items()]


def build_schema_traps(origin: Origin) -> dict[Trap, str]:
    """Return the traps to look for in the old database, or in the cluster's once a dump is loaded."""
    has_other_roles = not origin.is_sole_owner and not (origin.has_all_roles and len(origin.roles) == 1)
    has_other_owners = not origin.is_sole_owner and len(origin.roles | origin.function_owners) > 1
    return {
        _UNFORCED_TRAP:
            f"SELECT name FROM {RELATIONS} WHERE relrowsecurity AND NOT relforcerowsecurity AND {has_other_roles}",
        Trap("row security depends on roles, which are not imported: {}",
             "write the application's policies for PUBLIC, and drop the others"):
            f"""SELECT name FROM {RELATIONS} WHERE (relforcerowsecurity OR relrowsecurity AND {has_other_roles})
            AND (oid IN (SELECT to_regclass(unnest({_as_array(origin.lost_policies)})))
                OR {not origin.is_sole_owner} AND oid IN (
                    SELECT polrelid FROM pg_policy WHERE polroles <> '{{0}}'))""",
        Trap("these read tables with row security as their owner, who is not imported: {}",
             "make functions SECURITY INVOKER and views security_invoker, and let the policies allow what they need"):
            f"SELECT name FROM ({_OWNERS_RIGHTS_QUERY}) AS objects WHERE {has_other_owners}",
        Trap("the rows of these depend on the name of the role, which changes: {}",
             "replace CURRENT_USER and the like with a setting that the application makes"):
            f"{_ROLE_NAME_QUERY} AND {not origin.is_sole_owner}",
    }  # fmt: skip


def build_cluster_traps(origin: Origin, *, accepts_code_points: bool) -> dict[Trap, str]:
    """Return the traps to look for in the cluster's database.

    ``accepts_code_points``: the cluster file says that text is to be sorted by code point.
    """
    values_by_name = origin.find_values(f"{PORTABLE_SETTINGS}|{_SERVER_SETTINGS}")
    ambiguous_names = [name for name, values in values_by_name.items() if len(values) > 1]
    if len(origin.roles & origin.schemas) > 1 and "$user" in max(values_by_name.get("search_path", {"$user"})):
        ambiguous_names.append("search_path")
    server_settings = {name: max(values) for name, values in origin.find_values(_SERVER_SETTINGS).items()}
    return {
        Trap("text would be sorted by code point (Z before a), not as in {}",
             f"to keep the order, give the database layer a `collation` ({LIKE_EN_US} for en_US.UTF-8), and "
             "recreate the database (docs/how-to/move-in-postgres.md). "
             "To accept the new order, write `collation: C.UTF-8`"):
            f"""SELECT {quote_literal(origin.locale)} FROM pg_database WHERE datname = current_database()
            AND datlocprovider <> 'i' AND {origin.sorts_by_language and not accepts_code_points}""",
        Trap("the old roles have different values of {}, and the application's role is unknown",
             "set the application's value with ALTER DATABASE, and RESET it for the roles"):
            f"SELECT unnest({_as_array(ambiguous_names)})",
        Trap("the cluster lacks the old database's value of {}",
             "set it under the database layer's `parameters` and apply, or RESET it on the old database"):
            f"""SELECT name FROM unnest({_as_array(server_settings)}, {_as_array(server_settings.values())})
            AS old (name, value) WHERE quote_nullable(current_setting(name, true)) <> value""",
    }  # fmt: skip


def build_row_traps(origin: Origin, *, accepts_code_points: bool) -> dict[Trap, str]:
    """Return the traps to look for in the rows of a loaded dump."""
    # Exports from before version 2.0 have no mark of their own. Their cluster sorted by code point.
    is_export = origin.is_sole_owner or (origin.resembles_export and not origin.roles)
    is_order_known = bool(origin.locale) or is_export or accepts_code_points
    return {} if is_order_known else {_UNKNOWN_ORDER_TRAP: _LOCALE_DEPENDENT_QUERY}


def build_traps_query(queries: Mapping[Trap, str]) -> str:
    """Return one query whose result is a JSON list with the names that each of the queries finds."""
    return f"SELECT json_build_array({', '.join(f'ARRAY({query})' for query in queries.values())});"


def select_traps(traps: Iterable[Trap], name_lists: Iterable[Sequence[str]]) -> tuple[Trap, ...]:
    """Return the traps for which `build_traps_query` has found objects, with the names of those objects."""
    return tuple(
        replace(trap, problem=trap.problem.format(", ".join(sorted(set(names)))))
        for trap, names in zip(traps, name_lists, strict=False)
        if names
    )


def _as_array(texts: Iterable[str]) -> str:
    return f"ARRAY[{', '.join(map(quote_literal, texts))}]::text[]"
