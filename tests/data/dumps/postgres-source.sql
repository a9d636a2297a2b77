-- The database of which tests make real dumps.
CREATE EXTENSION citext;
CREATE TABLE articles (id serial PRIMARY KEY, title text);
INSERT INTO articles (title) VALUES (E'it''s;\n--\n-- PostgreSQL database dump complete\n--\n'), ('\.'), ('\! id');
CREATE TABLE "PostgreSQL database dump complete" (name citext);
CREATE TABLE prices (id int PRIMARY KEY REFERENCES articles);
INSERT INTO prices VALUES (1);
CREATE FUNCTION twice(n int) RETURNS int LANGUAGE sql BEGIN ATOMIC SELECT 2 * n; END;
CREATE FUNCTION quoting() RETURNS text LANGUAGE sql AS $$ SELECT '
\! touch /tmp/escaped
' $$;
CREATE VIEW doubled AS SELECT twice(id) AS id FROM prices;
CREATE VIEW nested AS SELECT id FROM doubled;
