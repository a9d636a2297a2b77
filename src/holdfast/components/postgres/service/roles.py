# Written by Holdfast. Changes made here are shown as drift and undone by the next apply.
"""Roles and databases: postgres-tool roles FACTS check|apply FILE

The leader makes them, replicas receive them. Passwords leave this process only as SCRAM verifiers, so neither the
server nor its log nor the process list ever sees one.

A role has one password. While that is replaced, applications log in as a stand-in whose sessions act as the role.
"""

import base64
import hashlib
import hmac
import json
import os
import secrets
import subprocess
import sys
import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from .facts import AS_POSTGRES, Facts, read_facts

ITERATIONS = 4096
PATIENCE_S = 60.0
# Whether this is a replica, the verifier of every role, the owner of every database, and those that anybody may open.
LOOK = """SELECT json_build_object(
    'replica', pg_is_in_recovery(),
    'roles', (SELECT json_object_agg(rolname, coalesce(rolpassword, '')) FROM pg_authid),
    'owners', (SELECT json_object_agg(datname, pg_get_userbyid(datdba)) FROM pg_database),
    'open', (SELECT json_agg(datname) FROM pg_database WHERE has_database_privilege('public', oid, 'CONNECT')));"""
# How the name of a stand-in ends.
STAND_IN = "-rotation"
# A role as it is wanted: name, password, attributes; the database that it has, or the role that it acts as.
Role = Mapping[str, str]
Found = Mapping[str, Any]


def sql(facts: Facts, text: str, options: str = "") -> str:
    """Return what statements print. Raises RuntimeError."""
    argv = [*AS_POSTGRES, f"{facts.programs}/psql", "-XqAt", "-v", "ON_ERROR_STOP=1", "-d", facts.conninfo, "-f", "-"]
    environment = {"PATH": os.environ.get("PATH", "/usr/bin"), "PGOPTIONS": f"-c statement_timeout=20s {options}"}
    # From a directory that the user postgres may enter.
    done = subprocess.run(argv, input=text, capture_output=True, text=True, timeout=30, env=environment, cwd="/")
    if done.returncode:
        raise RuntimeError(done.stderr.strip())
    return done.stdout.strip()


def verifier(password: str, salt: bytes, iterations: int = ITERATIONS) -> str:
    """Return what a server knows of a password (SCRAM-SHA-256)."""
    salted = hashlib.pbkdf2_hmac("sha256", password.encode(), salt, iterations)
    stored = hashlib.sha256(hmac.digest(salted, b"Client Key", "sha256")).digest()
    server = hmac.digest(salted, b"Server Key", "sha256")
    parts = [base64.b64encode(each).decode() for each in (salt, stored, server)]
    return f"SCRAM-SHA-256${iterations}:{parts[0]}${parts[1]}:{parts[2]}"


def matches(password: str, known: str) -> bool:
    """Tell whether a verifier is that of a password."""
    try:
        iterations, salt = known.split("$")[1].split(":")
        return hmac.compare_digest(verifier(password, base64.b64decode(salt), int(iterations)), known)
    except (IndexError, ValueError):
        return False


def literal(text: str) -> str:
    """Return a text as SQL has it."""
    return "'" + text.replace("'", "''") + "'"


def name(text: str) -> str:
    """Return a name as SQL has it."""
    return '"' + text.replace('"', '""') + '"'


def look(facts: Facts) -> Found:
    """Return what is there (`LOOK`). Raises RuntimeError."""
    found: Found = json.loads(sql(facts, LOOK))
    return found


def has_password(role: Role, found: Found) -> bool:
    """Tell whether a role is there, with its password."""
    return matches(role["password"], found["roles"].get(role["name"], ""))


def has_database(role: Role, found: Found) -> bool:
    """Tell whether a role owns its database, and nobody else may open it."""
    name = role.get("database")
    return name is None or (found["owners"].get(name) == role["name"] and name not in found["open"])


def retired(roles: Sequence[Role], found: Found) -> list[str]:
    """Return the roles whose stand-in is there and no longer wanted."""
    wanted = {each["name"] for each in roles}
    return sorted(each for each in wanted if each + STAND_IN in found["roles"].keys() - wanted)


def is_right(roles: Sequence[Role], found: Found) -> bool:
    """Tell whether nothing is left to do here."""
    if found["replica"]:
        return True
    return all(has_password(each, found) and has_database(each, found) for each in roles) and not retired(
        roles, found
    )


def acting_as(stand_in: str, owner: str) -> str:
    """Return what gives a new role the rights and settings of an owner, who also owns all that it makes."""
    new, old = (f"{literal(name(each))}::regrole" for each in (stand_in, owner))
    # Settings such as search_path are not inherited, and no statement copies them.
    return f"""GRANT {name(owner)} TO {name(stand_in)};
        INSERT INTO pg_db_role_setting
            SELECT setdatabase, {new}, setconfig FROM pg_db_role_setting WHERE setrole = {old};
        ALTER ROLE {name(stand_in)} SET role = {literal(owner)};"""  # noqa: S608


def removal(owner: str) -> str:
    """Return what removes the stand-in of an owner, and ends its sessions."""
    role = owner + STAND_IN
    return f"""\\connect {name(owner)}
        SET search_path = pg_catalog;
        SET ROLE NONE;
        SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = {literal(role)};
        REASSIGN OWNED BY {name(role)} TO {name(owner)};
        DROP OWNED BY {name(role)};
        DROP ROLE {name(role)};"""  # noqa: S608


def statements(role: Role, found: Found) -> list[str]:
    """Return what makes a role and its database right."""
    made = []
    if not has_password(role, found):
        password = literal(verifier(role["password"], secrets.token_bytes(16)))
        verb = "ALTER" if role["name"] in found["roles"] else "CREATE"
        text = f"{verb} ROLE {name(role['name'])} {role['attributes']} PASSWORD {password};"
        if verb == "CREATE" and "acts_as" in role:
            text = f"BEGIN; {text} {acting_as(role['name'], role['acts_as'])} COMMIT;"
        made.append(text)
    if not has_database(role, found):
        database = name(role["database"])
        verb, how = ("ALTER", "OWNER TO") if role["database"] in found["owners"] else ("CREATE", "OWNER")
        owned = f"{verb} DATABASE {database} {how} {name(role['name'])};"
        made.append(f"{owned} REVOKE ALL ON DATABASE {database} FROM PUBLIC;")
    return made


def look_patiently(facts: Facts) -> Found:
    """Return what is there as soon as the server answers. Raises RuntimeError."""
    until = time.monotonic() + PATIENCE_S
    while True:
        try:
            return look(facts)
        except RuntimeError:
            if time.monotonic() > until:
                raise
            time.sleep(0.5)


def apply(facts: Facts, roles: Sequence[Role], alone: bool = False) -> None:
    """Make what is missing. ``alone``: commits wait for no replica. Raises RuntimeError."""
    found = look_patiently(facts)
    if not is_right(roles, found):
        made = [text for role in roles for text in statements(role, found)]
        for text in (*made, *map(removal, retired(roles, found))):
            sql(facts, text, "-c synchronous_commit=local" if alone else "")


def main(path: str, verb: str, file: str) -> None:
    """Do what the words ask for; the exit code of `check` is the answer."""
    facts, roles = read_facts(path), json.loads(Path(file).read_text())["roles"]
    if verb == "apply":
        apply(facts, roles)
    else:
        sys.exit(0 if is_right(roles, look(facts)) else 1)


if __name__ == "__main__":
    try:
        main(*sys.argv[1:])
    except (RuntimeError, OSError, subprocess.TimeoutExpired) as error:
        print(error, file=sys.stderr)
        # 124, as timeout(1): a check that ends so has not said no.
        sys.exit(124 if isinstance(error, subprocess.TimeoutExpired) or "statement timeout" in str(error) else 1)
