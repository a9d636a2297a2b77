"""Handle extensions during an import. The application can drop and create only the extensions that it owns."""

import re
from collections.abc import Mapping

from holdfast.common.debian import STABLE
from holdfast.engines.database.postgres.extensions import catalogue
from holdfast.engines.database.postgres.versions import VERSIONS

# The PostgreSQL version of the target is not known while a dump is read, so that of Debian stable is assumed. The
# extensions that are bundled with PostgreSQL hardly differ between versions.
_VERSION = VERSIONS[STABLE]
_CREATE = re.compile(
    rb'CREATE\s+EXTENSION\s+(?:IF\s+NOT\s+EXISTS\s+)?"?([\w-]+)"?(?:\s+WITH)?(?:\s+SCHEMA\s+"?([\w$-]+))?',
    re.IGNORECASE,
)
_FILLED_RELATION = re.compile(rb"(?:COPY |INSERT INTO |SELECT pg_catalog\.setval\(')([^\s']+)")

# A trial import tests a dump by loading it into a temporary database. pg_cron can exist in only one database, so a
# trial import skips that extension and its tables.
CRON_OBJECTS = {"pg_cron", "cron.job", "cron.jobid_seq", "cron.job_run_details", "cron.runid_seq"}
# The extensions that only observe the server. An import may go on without them; hosters add them unasked.
OBSERVING_EXTENSIONS = {"pg_stat_statements", "pg_buffercache", "pgstattuple", "pgaudit", "adminpack", "amcheck"}
# The name and schema of every extension.
EXTENSION_SCHEMAS_QUERY = """
SELECT extname, nspname FROM pg_extension JOIN pg_namespace ON pg_namespace.oid = extnamespace
"""
# The extensions that the application owns and may drop. Dependencies of a superuser's extension are excluded,
# because dropping them would drop that extension too.
REPLACEABLE_EXTENSIONS_QUERY = """
SELECT extname FROM pg_extension AS candidate WHERE pg_has_role(extowner, 'USAGE') AND extname <> 'plpgsql'
AND NOT EXISTS (
    SELECT FROM pg_depend JOIN pg_extension AS other ON classid = other.tableoid AND objid = other.oid
    WHERE refclassid = candidate.tableoid AND refobjid = candidate.oid AND NOT pg_has_role(other.extowner, 'USAGE'))
ORDER BY 1
"""
# The tables and sequences that belong to extensions and whose rows appear in dumps, such as spatial_ref_sys. Columns:
# the name, the filter for the dumped rows, whether the application may write to the relation, and whether it is a
# table.
CONFIG_TABLES_QUERY = """
SELECT format('%I.%I', nspname, relname), row_filter, has_table_privilege(pg_class.oid, 'UPDATE'), relkind = 'r'
FROM pg_extension, unnest(extconfig, extcondition) AS config (table_oid, row_filter)
JOIN pg_class ON pg_class.oid = table_oid JOIN pg_namespace ON pg_namespace.oid = relnamespace
ORDER BY pg_class.oid DESC
"""


def parse_created_extension(statement: bytes) -> tuple[str, str]:
    """Return the extension that a statement creates and the schema that it names, each "" if absent."""
    match = _CREATE.match(statement)
    return (match[1].decode(), (match[2] or b"").decode()) if match else ("", "")


def parse_filled_relation(statement: bytes) -> str:
    """Return the table or sequence that a COPY, INSERT or setval() writes to; "" for any other statement."""
    match = _FILLED_RELATION.match(statement)
    return match[1].decode(errors="replace") if match else ""


def must_be_listed(name: str) -> bool:
    """Return whether an extension must be listed in the cluster file before an application can have it.

    That is the case if it needs a superuser or an additional package.
    """
    extension = catalogue(_VERSION).get(name)
    return extension is None or not extension.owner_can_create or extension.package != f"postgresql-{_VERSION}"


def extension_advice(statement: bytes, extension_schemas: Mapping[str, str]) -> str:
    """Return advice on how to make a dump's CREATE EXTENSION work; "" if no advice applies.

    ``extension_schemas`` maps each extension that the database already has to its schema.
    """
    name, schema = parse_created_extension(statement)
    if name in extension_schemas:
        if schema and schema != extension_schemas[name]:
            return f"extension {name} is in schema {extension_schemas[name]}, but the dump expects it in {schema}"
        return ""
    if name and name not in catalogue(_VERSION):
        return f"Debian has no extension {name}: if nothing needs it, dump with --exclude-extension={name}"
    return (
        f"add {name} to the database layer's `extensions` in the cluster file, and run holdfast apply" if name else ""
    )
