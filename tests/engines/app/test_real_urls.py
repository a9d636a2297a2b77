"""An application's generated environment, in the common clients of Python, Node and PHP.

Valkey, its route and the databases' relays have their generated settings. The databases are plain servers that insist
on TLS, and listen in place of their router. The clients come from Debian, PyPI and npm.
"""

import os
import shlex
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from holdfast.core.contract.parts import File, fill_values
from holdfast.core.design.design import Design
from holdfast.host.waiting import holds_within
from holdfast.state import authority
from tests.support.cluster_files import build_design, cluster_file
from tests.support.project import DATA
from tests.support.rig import CLIENT_PACKAGES, Rig, make_values, running_rig
from tests.support.url_clients import CLIENT_COUNTS, PROGRAMS, fetch_libraries, read_results

pytestmark = [pytest.mark.long, pytest.mark.skipif(os.geteuid() != 0, reason="a rig needs root")]

LAYERS = {"valkey": "cache: {}", "postgres": "database: {}", "galera": "database: {engine: galera}"}
# Each server, with the account `app`, and a command that succeeds once that is ready.
SERVERS = {
    "valkey": (
        "mkdir -p /run/haproxy; valkey-server /etc/valkey/holdfast.conf & haproxy -db -f /etc/haproxy/haproxy.cfg",
        "valkey-cli -e -p 5002 --tls --cacert /etc/holdfast/ca.crt --user app --pass unused PING",
    ),
    "postgres": (
        """PATH=$PATH:$(echo /usr/lib/postgresql/*/bin); as="setpriv --reuid=postgres --regid=postgres --clear-groups"
        $as initdb --locale=C -E UTF8 --no-sync -D /tmp/data
        install -o postgres -m 600 /tmp/server.* /tmp/data
        echo hostssl app app 127.0.0.1/32 scram-sha-256 > /tmp/data/pg_hba.conf
        printf "CREATE USER app PASSWORD 'unused'\\nCREATE DATABASE app\\n" | $as postgres --single -D /tmp/data
        exec $as postgres -D /tmp/data -l -F -k /tmp -p 5000""",
        "psql postgresql://app:unused@127.0.0.1:5000/app -c ''",
    ),
    "galera": (
        """echo "CREATE DATABASE app;" > /tmp/init.sql
        echo "GRANT ALL ON app.* TO app@'127.0.0.1' IDENTIFIED BY 'unused';" >> /tmp/init.sql
        exec mariadbd --no-defaults --user=mysql --port=5000 --socket=/tmp/socket --init-file=/tmp/init.sql \\
            --skip-name-resolve --require-secure-transport --ssl-cert=/tmp/server.crt --ssl-key=/tmp/server.key""",
        "mariadb -h 127.0.0.1 -P 5000 -u app -punused --ssl-ca=/etc/holdfast/ca.crt -e 'SELECT 1'",
    ),
}
# The clients for which no URL can name a CA without breaking another client. The guide lists them.
NEED_PLAIN_URL = {
    "valkey": {
        *("django-environ", "Bull", "Predis", "Laravel with phpredis", "Laravel with Predis"),
        *("Symfony Cache", "Symfony Messenger"),
    },
    "postgres": set(),
    "galera": {"django-environ", "SQLAlchemy", "PyMySQL", "mysql2", "knex", "Sequelize", "Laravel", "Doctrine"},
}


def start_engine(rig: Rig, design: Design, engine: str) -> list[str]:
    """Start a server and what leads to it. Returns the application's environment, as NAME=VALUE."""
    root = authority.new_authority("shop", authority.now())
    wanted = next(each for each in design.certificates() if each.name == "pki/host/a")
    own = authority.issue_certificate(root, wanted, authority.now())
    values = make_values(design, root, own)
    rig.install_program()
    for member in design.members:
        if member.component in ("haproxy", "valkey"):
            rig.install(design, member, values)
    texts = {"/etc/holdfast/ca.crt": root.certificate, "/tmp/server.crt": own.certificate, "/tmp/server.key": own.key}
    for path, text in texts.items():
        rig.write(path, text)
    rig.run("install", "-d", "-m", "1777", "/dev/shm")
    server, is_ready = SERVERS[engine]
    rig.start("server", "sh", "-ec", server)
    for line in rig.read("/etc/systemd/system/sql-relay-database.service").splitlines():
        if line.startswith("ExecStart="):
            rig.start("relay", *shlex.split(line.removeprefix("ExecStart=")))
            assert holds_within(lambda: ":5004 " in rig.run("ss", "-Htln").stdout, 60, 0.5)
    assert holds_within(lambda: not rig.run("sh", "-c", is_ready, check=False).returncode, 180, 1)
    parts = (part for member in design.members_of("app") for part in design.parts[member])
    (file,) = (part for part in parts if isinstance(part, File) and part.path == "/etc/holdfast/app.env")
    return shlex.split(fill_values(file.content, values), comments=True)


def use_clients(rig: Rig, environment: list[str], variable: str) -> Iterator[list[str]]:
    """Yield the name of each client, and its error."""
    search_paths = ("PYTHONPATH=/libraries/python", "NODE_PATH=/libraries/node_modules")
    for program, name in PROGRAMS.items():
        rig.write(f"/tmp/{name}", (DATA / "url_clients" / name).read_text())
        output = rig.run("env", "-i", "PATH=/usr/bin", *search_paths, *environment, program, f"/tmp/{name}", variable)
        yield from read_results(output.stdout)


@pytest.mark.parametrize("has_tls", [None, True, False], ids=["default", "tls", "plain"])
@pytest.mark.parametrize("engine", LAYERS)
def test_clients_take_the_url_as_it_is(engine: str, has_tls: bool | None, tmp_path: Path) -> None:
    option, variable = ("cache_tls", "CACHE_URL") if engine == "valkey" else ("database_tls", "DATABASE_URL")
    choice = "" if has_tls is None else f", {option}: {has_tls}"
    app = f"app: {{source: x, command: run{choice}}}"
    design = build_design(cluster_file(f"{app}, {LAYERS[engine]}", hosts="a"))
    with running_rig(tmp_path / "rig", design, CLIENT_PACKAGES) as rig:
        mount = ("mount", "--mkdir", "--bind", fetch_libraries(), tmp_path / "rig/root/libraries")
        subprocess.run((*rig.enter, "--mount", *mount), check=True)
        results = list(use_clients(rig, start_engine(rig, design, engine), variable))
    errors = {name: error for name, error in results if error}
    print(*(f"{name}: {error[:200] or 'works'}" for name, error in results), sep="\n")
    assert len(results) == CLIENT_COUNTS[engine]
    assert errors.keys() == (NEED_PLAIN_URL[engine] if has_tls else set()), errors
