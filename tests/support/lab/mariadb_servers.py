"""Real database servers on loopback, without a lab: each runs in a private copy of a lab image's root directory.

There is no systemd, so a script imitates the `systemctl` of an old server.
"""

import json
import pwd
import socket
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pymysql  # type: ignore[import-untyped]

from holdfast.core.contract.hooks.live_import import Command
from holdfast.engines.database.mariadb.service.accounts import account_statements
from holdfast.engines.database.mariadb.service.session import Session, connection_options
from holdfast.host import commands
from holdfast.testing.lab.image import ensure_image, lowerdir
from holdfast.testing.lab.plan import LabPlan
from tests.support.lab.old_server import plan_old_server
from tests.support.project import ROOT

NEW_PLAN = LabPlan("loopback", "10.0.0.0/24", (), ("galera-4", "mariadb-server", "rsync"), "", ())
OLD_PLAN = plan_old_server(NEW_PLAN, "old", "10.0.0.50")
APP_PASSWORD = "secret-of-the-application"
SYSTEMCTL = """#!/bin/sh
[ "$1" = restart ] || [ "$1" = kill ] || exit 0
if pid=$(cat /run/server.pid 2>/dev/null); then
    if [ "$1" = kill ]; then kill -KILL "$pid"; else kill "$pid"; fi
    while grep -qs '^State:.[^Z]' /proc/"$pid"/task/*/status; do sleep 0.05; done
    rm /run/server.pid
fi
[ "$1" = restart ] || exit 0
$(cat /etc/server-command) </dev/null >>/var/log/server.log 2>&1 &
echo $! >/run/server.pid
for _ in $(seq 300); do
    "$(command -v mariadb || echo mysql)" -e 'SELECT 1 FROM mysql.db' >/dev/null 2>&1 && exit 0
    kill -0 $! || exit 1
    sleep 0.1
done
exit 1
"""


def find_free_port() -> int:
    with closing(socket.create_server(("127.0.0.1", 0))) as listener:
        return int(listener.getsockname()[1])


class ClientSession(Session):
    """A session with the server's default settings, as an application has it."""

    def __init__(self, path: str, user: str, password: str) -> None:
        super().__init__(path)
        self._login = {"user": user, "password": password}

    def _connect(self, timeout_s: float) -> Any:
        options = connection_options(timeout_s) | {"init_command": None, "ssl_disabled": True}
        # PyMySQL would not close a socket that it cannot connect.
        connection, unix_socket = (
            pymysql.Connection(defer_connect=True, unix_socket=self._path, **self._login, **options),
            socket.socket(socket.AF_UNIX),
        )
        unix_socket.connect_ex(self._path)
        connection.connect(unix_socket)
        return connection


@dataclass(frozen=True)
class Server:
    """A database server in the directory ``root``. It is also the `Shell` of that machine."""

    root: Path
    port: int

    @property
    def socket(self) -> str:
        return f"{self.root}/run/mysqld/mysqld.sock"

    @property
    def user(self) -> str:
        """This computer's name for the user id that runs the server."""
        return pwd.getpwuid((self.root / "run/mysqld").stat().st_uid).pw_name

    def wrap(self, command: Command) -> tuple[str, ...]:
        argv = (argument.replace(str(self.root), "") for argument in command.argv)
        return ("chroot", str(self.root), "env", "-i", "PATH=/usr/local/bin:/usr/sbin:/usr/bin", *argv)

    def run(self, command: Command) -> str:
        return commands.output(self.wrap(command), command.timeout_s, stdin_data=command.stdin)

    def write(self, path: str, text: str) -> None:
        (self.root / path).write_text(text)
        (self.root / path).chmod(0o755)

    def restart(self) -> None:
        self.run(Command(("systemctl", "restart"), timeout_s=120))

    def kill(self) -> None:
        self.run(Command(("systemctl", "kill")))

    def session(self, user: str = "root", password: str = "") -> Session:
        return ClientSession(self.socket, user, password)

    def sql(self, *statements: str, user: str = "root", password: str = "") -> list[tuple[str, ...]]:
        """Run statements in a new session, and return the rows of the last one."""
        with closing(self.session(user, password)) as session:
            return [session.rows(statement, 60) for statement in statements][-1]


@contextmanager
def _machine(plan: LabPlan, folder: Path, server_command: str, shared: Sequence[str] = ()) -> Iterator[Server]:
    """Yield a machine whose server is not yet started. It sees the directories ``shared`` of this computer."""
    server = Server(folder / "root", find_free_port())
    with ExitStack() as stack:

        def mount(target: Path, *arguments: str) -> None:
            target.mkdir(parents=True, exist_ok=True)
            subprocess.run(("mount", *arguments, target), check=True)
            stack.callback(subprocess.run, ("umount", "--lazy", target), check=True)

        for name in ("upper", "work"):
            (folder / name).mkdir(parents=True)
        options = f"{lowerdir(ensure_image(plan, print))},upperdir={folder}/upper,workdir={folder}/work"
        mount(server.root, "-t", "overlay", "overlay", "-o", options)
        mount(server.root / "proc", "-t", "proc", "proc")
        for path in shared:
            mount(server.root / path.lstrip("/"), "--bind", "-o", "ro", path)
        server.run(Command(("install", "-d", "-o", "mysql", "/run/mysqld")))
        server.write("usr/local/bin/systemctl", SYSTEMCTL)
        server.write("etc/server-command", f"{server_command} --user=mysql --port={server.port}")
        stack.callback(server.kill)
        yield server


@contextmanager
def old_mariadb(folder: Path) -> Iterator[Server]:
    """Yield Debian 12's MariaDB with Debian's settings, which have no binlog."""
    with _machine(OLD_PLAN, folder, "mariadbd") as server:
        server.restart()
        yield server


@contextmanager
def old_mysql(folder: Path, installation: Path) -> Iterator[Server]:
    """Yield the MySQL that is installed in a directory of this computer, with its default settings."""
    command = f"{installation}/bin/mysqld --mysqlx=OFF --bind-address=127.0.0.1"
    with _machine(OLD_PLAN, folder, command, (str(installation),)) as server:
        script = f"rm -r /usr/bin/mariadb /etc/mysql/* /var/lib/mysql; ln -sf {installation}/bin/mysql /usr/bin/mysql"
        server.run(Command(("sh", "-c", f"{script}; mkdir /etc/mysql/conf.d")))
        settings = "[client]\nsocket=/run/mysqld/mysqld.sock\n[mysqld]\nsocket=/run/mysqld/mysqld.sock\n"
        server.write("etc/my.cnf", f"{settings}datadir=/var/lib/mysql\n!includedir /etc/mysql/conf.d/\n")
        server.run(Command((f"{installation}/bin/mysqld", "--initialize-insecure", "--user=mysql"), timeout_s=300))
        server.restart()
        yield server


def _member_settings(name: str, number: int, group_ports: Sequence[int]) -> str:
    """Return the option files of a real cluster, changed for loopback, and without TLS."""
    folder = ROOT / "src/holdfast/engines/database/mariadb/golden/etc/mysql/mariadb.conf.d"
    lines = "".join(path.read_text() for path in sorted(folder.iterdir())).splitlines()
    omitted = ("ssl_", "require_secure", "init_file", "[sst]", "cpat", "encrypt", "tca", "tcert", "tkey", "user")
    # No status service runs here.
    omitted += ("read_only", "wsrep_notify_cmd")
    provider_options = (
        f"gmcast.listen_addr=tcp://127.0.0.1:{group_ports[number]};ist.recv_addr=127.0.0.1:{find_free_port()};"
        "evs.keepalive_period=PT0.5S;evs.suspect_timeout=PT3S;gcache.size=32M"
    )
    changes = {
        "bind-address": "127.0.0.1",
        "gtid_domain_id": number + 2,
        "wsrep_cluster_address": f"gcomm://{f'127.0.0.1:{group_ports[0]}' if number else ''}",
        "wsrep_node_name": name,
        "wsrep_node_address": "127.0.0.1",
        "wsrep_sst_method": "rsync",
        "wsrep_sst_receive_address": f"127.0.0.1:{find_free_port()}",
        "wsrep_provider_options": f'"{provider_options}"',
    }
    kept_lines = [line for line in lines if not line.startswith(omitted)]
    return "\n".join((*kept_lines, *(f"{option} = {value}" for option, value in changes.items()), ""))


@contextmanager
def galera_cluster(folder: Path) -> Iterator[dict[str, Server]]:
    """Yield the members a, b and c of a cluster with the account app. Its writer is a."""
    members, group_ports = dict[str, Server](), [find_free_port() for _ in "abc"]
    with ExitStack() as stack:
        for number, name in enumerate("abc"):
            member = members[name] = stack.enter_context(_machine(NEW_PLAN, folder / name, "mariadbd"))
            member.write("etc/mysql/mariadb.conf.d/90-holdfast.cnf", _member_settings(name, number, group_ports))
            member.write("etc/mysql/accounts.json", json.dumps({"app": [APP_PASSWORD]}))
            member.restart()
        members["a"].sql(
            *account_statements("app", APP_PASSWORD),
            "CREATE DATABASE holdfast",
            "CREATE TABLE holdfast.writer (id TINYINT PRIMARY KEY, name VARCHAR(255) NOT NULL)",
            "INSERT INTO holdfast.writer VALUES (1, 'a')",
        )
        yield members
