"""Run an extension's script as the superuser, without letting the application inject code into it.

When a script calls a function, PostgreSQL picks the best match in the extension's schema, usually ``public``. But the
application owns the database and may create any function there, which would then run as the superuser. To prevent
that, the script runs in an empty schema. The steps form one transaction, so no other session sees them:

1. The schema ``public`` is renamed.
2. The script runs in a new, empty schema named ``public``.
3. The extension is moved into the original schema, which gets its name back.
"""

from holdfast.engines.database.postgres.quoting import quote_literal

_PROLOGUE = """
BEGIN;
SET LOCAL jit = off;
SET LOCAL search_path = pg_catalog, pg_temp;
ALTER SCHEMA public RENAME TO holdfast_aside;
CREATE SCHEMA public;
CREATE TEMP TABLE available_versions AS SELECT DISTINCT name, schema, requires FROM pg_available_extension_versions;
-- Moves an extension object by object, because ALTER EXTENSION refuses to move many extensions. That is safe here,
-- because the schema has the same name in the end.
CREATE PROCEDURE pg_temp.move(extension oid, source regnamespace, target regnamespace) LANGUAGE plpgsql AS $$
DECLARE member record;
BEGIN
    FOR member IN SELECT classid, objid FROM pg_depend WHERE refclassid = 'pg_extension'::regclass
        AND refobjid = extension AND deptype = 'e'
        -- These move with their type or table.
        EXCEPT SELECT tableoid, typarray FROM pg_type
        EXCEPT SELECT 'pg_type'::regclass, reltype FROM pg_class WHERE relkind <> 'c'
        EXCEPT SELECT tableoid, oid FROM pg_class WHERE relkind = 'c'
        EXCEPT SELECT classid, objid FROM pg_depend WHERE deptype IN ('a', 'i') AND refobjsubid > 0
    LOOP
        EXECUTE coalesce((SELECT format('ALTER %s %s SET SCHEMA %s', CASE member.classid
            WHEN 'pg_proc'::regclass THEN 'routine' WHEN 'pg_type'::regclass THEN 'type' ELSE type END,
            identity, target) FROM pg_identify_object(member.classid, member.objid, 0)
            WHERE schema = source::text), '');
    END LOOP;
    UPDATE pg_extension SET extnamespace = target WHERE oid = extension AND extnamespace = source;
    UPDATE pg_depend SET refobjid = target WHERE classid = 'pg_extension'::regclass AND objid = extension
        AND refclassid = 'pg_namespace'::regclass AND refobjid = source;
END $$;
-- Moves an extension and the extensions that it requires into the empty schema public. Fails if the application owns
-- an object in a schema that the extension's script will search.
CREATE PROCEDURE pg_temp.prepare(extension_name name) LANGUAGE plpgsql AS $$
DECLARE item record; namespaces oid[] := ARRAY['public'::regnamespace]; user_object text;
BEGIN
    FOR item IN SELECT schema FROM available_versions WHERE name = extension_name AND schema !~ '^pg_' LOOP
        EXECUTE format('CREATE SCHEMA IF NOT EXISTS %I', item.schema);
        namespaces := namespaces || quote_ident(item.schema)::regnamespace::oid;
    END LOOP;
    FOR item IN WITH RECURSIVE needed (name) AS (SELECT extension_name UNION
        SELECT unnest(requires) FROM needed JOIN available_versions USING (name))
        SELECT oid FROM pg_extension JOIN needed ON name = extname
    LOOP
        CALL pg_temp.move(item.oid, 'holdfast_aside', 'public');
        namespaces := namespaces || (SELECT extnamespace FROM pg_extension WHERE oid = item.oid);
    END LOOP;
    SELECT pg_describe_object(classid, objid, 0) INTO user_object FROM pg_shdepend JOIN pg_roles ON oid = refobjid
    WHERE deptype = 'o' AND NOT rolsuper AND classid <> 'pg_extension'::regclass
        AND dbid = (SELECT oid FROM pg_database WHERE datname = current_database())
        AND (classid, objid) IN (SELECT 'pg_namespace'::regclass::oid, unnest(namespaces) UNION SELECT classid, objid
            FROM pg_depend WHERE refclassid = 'pg_namespace'::regclass AND refobjid = ANY (namespaces));
    IF FOUND THEN
        RAISE '% belongs to the application, which could hijack the script: drop it, or do this by hand', user_object;
    END IF;
END $$;
"""
_EPILOGUE = """
SET LOCAL search_path = pg_catalog, pg_temp;
DO $$ DECLARE extension_oid oid; BEGIN
    FOR extension_oid IN SELECT oid FROM pg_extension LOOP
        CALL pg_temp.move(extension_oid, 'public', 'holdfast_aside');
    END LOOP;
END $$;
DROP SCHEMA public;
ALTER SCHEMA holdfast_aside RENAME TO public;
COMMIT;
"""


def in_clean_schema(extension: str, statement: str) -> str:
    """Return a transaction that runs a CREATE or ALTER EXTENSION statement in an empty ``public`` schema."""
    preparation = f"CALL pg_temp.prepare({quote_literal(extension)}); SET LOCAL search_path = public;"
    return f"{_PROLOGUE}{preparation} {statement}{_EPILOGUE}"
