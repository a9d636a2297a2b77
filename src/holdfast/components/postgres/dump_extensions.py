"""Extensions during an import. The application can drop and create its own; those of the superuser have to stay."""

import re
from collections.abc import Mapping

from holdfast.components.postgres.extensions import catalogue

_CREATE = re.compile(
    rb'CREATE\s+EXTENSION\s+(?:IF\s+NOT\s+EXISTS\s+)?"?([\w-]+)"?(?:\s+WITH)?(?:\s+SCHEMA\s+"?([\w$-]+))?',
    re.IGNORECASE,
)
_FILLED = re.compile(rb"(?:COPY |INSERT INTO |SELECT pg_catalog\.setval\(')([^\s']+)")

# pg_cron can be in one database only, so a trial's lacks it. A real import leaves its tables out too.
CRON_OBJECTS = {"pg_cron", "cron.job", "cron.jobid_seq", "cron.job_run_details", "cron.runid_seq"}
# By name, the schema of each.
PLACES = "SELECT extname, nspname FROM pg_extension JOIN pg_namespace AS place ON place.oid = extnamespace"
# The application's own, unless one of the superuser's requires it and would go with it.
REPLACEABLE = """
SELECT extname FROM pg_extension AS own WHERE pg_has_role(extowner, 'USAGE') AND extname <> 'plpgsql' AND NOT EXISTS (
    SELECT FROM pg_depend JOIN pg_extension AS other ON classid = other.tableoid AND objid = other.oid
    WHERE refclassid = own.tableoid AND refobjid = own.oid AND NOT pg_has_role(other.extowner, 'USAGE')) ORDER BY 1
"""
# The schemas that cannot be dropped without an extension.
HELD = """
SELECT extnamespace FROM pg_extension
UNION SELECT objid FROM pg_depend WHERE classid = 'pg_namespace'::regclass AND deptype = 'e'
"""
# The statements that drop all else in those. What is internal to an object goes with it.
CLEARING = f"""
SELECT format('DROP %s IF EXISTS %s CASCADE', CASE WHEN classid = 'pg_proc'::regclass THEN 'routine'
    WHEN classid = 'pg_type'::regclass THEN 'type' ELSE replace(type, ' object', '') END, identity)
FROM pg_depend AS one JOIN pg_namespace AS place ON refclassid = place.tableoid AND refobjid = place.oid,
    pg_identify_object(classid, objid, 0)
WHERE place.oid IN ({HELD}) AND pg_has_role(nspowner, 'USAGE') AND nspname <> 'holdfast' AND deptype = 'n'
    AND type <> 'extension' AND NOT EXISTS (SELECT FROM pg_depend
        WHERE classid = one.classid AND objid = one.objid AND objsubid = 0 AND deptype IN ('e', 'i')) ORDER BY objid
"""  # noqa: S608
# Tables and sequences of extensions that dumps have rows of, such as spatial_ref_sys: the name, which rows those are,
# and whether the application may write there.
SETTINGS = """
SELECT format('%I.%I', nspname, relname), own_rows, has_table_privilege(one.oid, 'UPDATE'), relkind = 'r'
FROM pg_extension, unnest(extconfig, extcondition) AS settings (number, own_rows)
JOIN pg_class AS one ON one.oid = number JOIN pg_namespace AS place ON place.oid = relnamespace ORDER BY one.oid DESC
"""


def created_by(statement: bytes) -> tuple[str, str]:
    """Return the extension that a statement creates, and the schema that it names; "" for what it does not say."""
    found = _CREATE.match(statement)
    return (found[1].decode(), (found[2] or b"").decode()) if found else ("", "")


def filled_by(statement: bytes) -> str:
    """Return the table or sequence that a statement of pg_dump fills; "" for another statement."""
    found = _FILLED.match(statement)
    return found[1].decode(errors="replace") if found else ""


def must_be_listed(name: str) -> bool:
    """Tell whether an application cannot create an extension unless the cluster file names it."""
    known = catalogue().get(name)
    return known is None or not known.by_owner or known.package != "postgresql-17"


def advice(statement: bytes, places: Mapping[str, str]) -> str:
    """Return why a dump cannot have an extension as it says, and the cure; "" if it can, or creates none."""
    name, schema = created_by(statement)
    if name in places:
        wrong = schema and schema != places[name]
        return f"extension {name} is in schema {places[name]}, but the dump expects it in {schema}" if wrong else ""
    if name and name not in catalogue():
        return f"Debian has no extension {name}"
    return f"add {name} to extensions of the database layer in the cluster file, and apply" if name else ""
