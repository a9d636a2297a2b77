"""Queries that list a database's relations, or empty it before an import from a dump or from a running server."""
# ruff: noqa: S608

# A dump that replaces the existing schemas first renames them with this suffix, and drops them when it commits.
FORMER_SUFFIX = " before the import"
# Everything that a live import creates has a name with this prefix.
NAME_PREFIX = "holdfast_import_"
# The application's relations, with their qualified ``name``. Those of extensions and of Holdfast are left out.
RELATIONS = f"""(SELECT pg_class.*, pg_class.oid::regclass::text AS name
    FROM pg_class JOIN pg_namespace ON pg_namespace.oid = relnamespace
    WHERE nspname !~ '^(pg_|{NAME_PREFIX}|holdfast$|information_schema$)|{FORMER_SUFFIX}$' AND NOT EXISTS (
        SELECT FROM pg_depend WHERE classid = 'pg_class'::regclass AND objid = pg_class.oid AND deptype = 'e')
) AS relation"""
# The schemas that cannot be dropped without dropping an extension.
EXTENSION_OWNED_SCHEMAS_QUERY = """
SELECT extnamespace FROM pg_extension
UNION SELECT objid FROM pg_depend WHERE classid = 'pg_namespace'::regclass AND deptype = 'e'
"""
# Generates the statements that drop all objects in those schemas, except the extensions and their members. An
# internal object, such as a table's row type, needs no statement: it is dropped with the object that it belongs to.
CLEAR_SCHEMAS_QUERY = f"""
SELECT format('DROP %s IF EXISTS %s CASCADE', CASE WHEN classid = 'pg_proc'::regclass THEN 'routine'
    WHEN classid = 'pg_type'::regclass THEN 'type' ELSE replace(type, ' object', '') END, identity)
FROM pg_depend AS dependency
JOIN pg_namespace AS namespace ON refclassid = namespace.tableoid AND refobjid = namespace.oid,
    pg_identify_object(classid, objid, 0)
WHERE namespace.oid IN ({EXTENSION_OWNED_SCHEMAS_QUERY}) AND pg_has_role(nspowner, 'USAGE') AND nspname <> 'holdfast'
    AND deptype = 'n' AND type <> 'extension' AND NOT EXISTS (SELECT FROM pg_depend
        WHERE classid = dependency.classid AND objid = dependency.objid AND objsubid = 0 AND deptype IN ('e', 'i'))
ORDER BY objid
"""
