"""The tunnel of `show console`, with real SSH servers on loopback."""

import asyncio
from contextlib import AsyncExitStack
from types import SimpleNamespace

import asyncssh
import pytest

from holdfast.core import opening
from holdfast.core.contract.hooks.monitoring import WebConsole
from holdfast.core.errors import RunError
from holdfast.features.show import command
from holdfast.ssh import client as ssh
from holdfast.ssh.connection import Address, WireError


async def keep_open(wire):
    while not wire.is_lost():
        await asyncio.sleep(0.01)
    await opening.keep_open(wire)


def test_the_same_port_leads_to_the_next_host_even_after_none_answered(tmp_path, monkeypatch):
    opened, alive, connections = [], {"a", "b"}, []
    monkeypatch.setattr(command.webbrowser, "open", opened.append)
    monkeypatch.setattr(command, "keep_open", keep_open)
    monkeypatch.setattr(command, "RECONNECT_DELAY_S", 0.01)
    key = asyncssh.generate_private_key("ssh-ed25519")
    key.write_private_key(tmp_path / "key")

    class Server(asyncssh.SSHServer):
        def connection_made(self, conn):
            connections.append(conn)

        def connection_requested(self, *_addresses):
            return True

    async def wait_for_console(host):
        while True:
            await asyncio.sleep(0.02)
            try:
                reader, writer = await asyncio.open_connection("127.0.0.1", int(opened[0].strip("/").split(":")[2]))
            except (IndexError, OSError):
                continue
            answer = await reader.read()
            writer.close()
            if answer == host.encode():
                return

    async def story():
        allowed = asyncssh.import_authorized_keys(key.export_public_key().decode())
        options = {"server_factory": Server, "server_host_keys": [key], "authorized_client_keys": allowed}
        async with asyncio.timeout(60), asyncssh.listen("127.0.0.1", 0, **options) as sshd, AsyncExitStack() as stack:
            consoles = {}
            for host in "ab":

                def greet(_reader, writer, host=host):
                    writer.write(host.encode())
                    writer.close()

                server = await stack.enter_async_context(await asyncio.start_server(greet, "127.0.0.1"))
                consoles[host] = WebConsole(server.sockets[0].getsockname()[1], {})

            async def connect(host):
                if host not in alive:
                    raise WireError(f"{host}: no answer")
                address = Address(host, "127.0.0.1", sshd.get_port(), "root", tmp_path / "key", tmp_path / "known")
                return await ssh.connect(address)

            cluster = SimpleNamespace(connect=connect)
            tunnel = asyncio.create_task(command._open_console(cluster, consoles))
            await wait_for_console("a")
            connections[-1].abort()
            await wait_for_console("b")
            alive.clear()
            connections[-1].abort()
            # Only at the start is that an error.
            with pytest.raises(RunError, match="b: no answer"):
                await command._open_console(cluster, consoles)
            await asyncio.sleep(0.2)
            alive.add("a")
            await wait_for_console("a")
            tunnel.cancel()
            await asyncio.wait([tunnel])

    asyncio.run(story())
    assert len(opened) == 1
