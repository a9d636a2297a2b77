"""Real Galera on several rigs, with Holdfast's programs and settings, but without systemd."""

import json
import signal
import ssl
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from http.client import HTTPException, HTTPSConnection
from pathlib import Path
from typing import Any

import pymysql  # type: ignore[import-untyped]

from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import Certificate
from holdfast.core.contract.programs import CURRENT_VERSION
from holdfast.core.design.design import Design
from holdfast.engines.database.mariadb.names import ACCOUNT, STANDARD, GaleraPorts
from holdfast.host.waiting import wait_until
from holdfast.state import authority
from tests.support.rig import SETUP, Rig, connect_networks, debian_root, make_values

PACKAGES = (
    *("galera-4", "galera-arbitrator-4", "iproute2", "mariadb-backup", "mariadb-server", "python3"),
    *("python3-pymysql", "socat"),
)
WAIT_S = 180.0
# While this file exists, a full state transfer to the server does not end.
STALL_FILE = "/run/stall"
_STALLING_MBSTREAM = f'#!/bin/sh\nwhile [ -e {STALL_FILE} ]; do sleep 0.1; done\nexec /usr/bin/mbstream.real "$@"\n'
_FOLDERS = (
    STANDARD.runtime,
    *(f"/run/{name}" for name in (STANDARD.status_runtime_name, STANDARD.arbitrator_runtime_name)),
    f"/var/lib/{STANDARD.status_state_name}",
)
# The data gets an ext4 of its own, as on a server.
_SERVER_SETUP = SETUP.replace(
    "echo ready",
    "mkfs.ext4 -q disk 3G > /dev/null; mkdir disk.d; mount -o loop disk disk.d; rmdir disk.d/lost+found\n"
    "cp -a root/var/lib/mysql/. disk.d; mount --bind disk.d root/var/lib/mysql\n"
    "echo ready",
)


class Server(Rig):
    """One member. Clients log in as an application does, but not through a router."""

    def __init__(self, pid: int, folder: Path, design: Design, host: str) -> None:
        super().__init__(pid, folder)
        self.member, self.address = Member("galera", host), design.spec.host(host).address
        self._design, self._tls = design, ssl.create_default_context()

    def set_up(self, values: dict[str, str]) -> None:
        self.install_program()
        # The launchers write no bytecode.
        imports = "from holdfast.engines.database.mariadb.service import run, status"
        self.run("env", f"PYTHONPATH={CURRENT_VERSION}", "python3", "-c", imports)
        self.install(self._design, self.member, values)
        self.run("install", "-d", "-o", STANDARD.user, *_FOLDERS)
        self.run("mv", "/usr/bin/mbstream", "/usr/bin/mbstream.real")
        self.write("/usr/bin/mbstream", _STALLING_MBSTREAM)
        self.run("chmod", "755", "/usr/bin/mbstream")
        self._tls = ssl.create_default_context(cadata=values["pki/ca.crt"])

    def start_tool(self, name: str, *arguments: str) -> None:
        self.start(name, *STANDARD.as_user, *STANDARD.tool_argv(name, *arguments))

    def shut_down(self) -> None:
        """Stop MariaDB cleanly."""
        process = self.processes.pop("run")
        process.terminate()
        process.wait(WAIT_S)

    def get(self, path: str) -> tuple[int, str]:
        """Ask the status service; the status is 0 if it does not answer."""
        connection = HTTPSConnection(self.address, GaleraPorts().status, timeout=5, context=self._tls)
        with suppress(OSError, HTTPException), closing(connection):
            connection.request("GET", path, headers={"Holdfast-Drift": "1"})
            response = connection.getresponse()
            return response.status, response.read().decode()
        return 0, "{}"

    def state(self) -> dict[str, Any]:
        return dict(json.loads(self.get("/state")[1]))

    def wait_for_role(self) -> None:
        """Wait until the member serves. A server that exits meanwhile is started again, as by systemd."""

        def serves() -> bool:
            if self.processes["run"].poll() is not None:
                self.start_tool("run")
            return bool(self.state().get("role"))

        wait_until(f"{self.member.name} to serve", serves, WAIT_S, 0.5)

    def connect(self) -> Any:
        login = {"user": ACCOUNT, "password": "unused", "database": ACCOUNT}
        return pymysql.connect(host=self.address, ssl=self._tls, autocommit=True, read_timeout=60, **login)

    def sql(self, statement: str) -> list[tuple[Any, ...]]:
        with self.connect() as connection, connection.cursor() as cursor:
            cursor.execute(statement)
            return list(cursor.fetchall())


@contextmanager
def running_members(folder: Path, design: Design) -> Iterator[dict[str, Server]]:
    """Yield the members of a design by host, once they serve. The calling thread is in their network meanwhile."""
    root, servers = authority.new_authority("shop", authority.now()), dict[str, Server]()
    with ExitStack() as stack:
        for host in design.spec.hosts:
            (folder / host.name).mkdir()
            namespaces = ("unshare", "--mount", "--cgroup", "--net")
            argv = (*namespaces, "sh", "-c", _SERVER_SETUP, "sh", folder / host.name, debian_root(PACKAGES))
            holder = stack.enter_context(subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE))
            assert holder.stdout
            assert holder.stdout.readline() == b"ready\n"
            servers[host.name] = server = Server(holder.pid, folder / host.name, design, host.name)
            stack.callback(_kill_all, server)
            identity = Certificate(host.name, host.name, dns=(host.name,), addresses=(host.address,))
            server.set_up(make_values(design, root, authority.issue_certificate(root, identity, authority.now())))
        connect_networks({server.address: server for server in servers.values()})
        data_servers = [server for server in servers.values() if design.declarations[server.member].offers]
        stack.enter_context(data_servers[0].network())
        for server in servers.values():
            if server in data_servers:
                server.start_tool("status")
                server.start_tool("run")
            else:
                server.start_tool("arbitrate", STANDARD.vote_file)
        for server in data_servers:
            server.wait_for_role()
        data_servers[0].run(*STANDARD.tool_argv("accounts", "apply"))
        yield servers


def _kill_all(server: Server) -> None:
    for name in list(server.processes):
        server.stop(name, signal.SIGKILL)
