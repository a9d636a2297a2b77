"""Only silence suggests that a machine is off."""

import asyncio
import os
import socket
from pathlib import Path

import pytest

from holdfast.host.waiting import holds_within
from holdfast.ssh import client as ssh
from holdfast.ssh import route
from holdfast.ssh.connection import Address, LoginError, SilenceError, WireError
from holdfast.ssh.library import asyncssh
from tests.support.cluster_files import build_design, cluster_file
from tests.support.rig import running_rig


@pytest.fixture(autouse=True)
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / ".ssh").mkdir()
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.delenv("SSH_AUTH_SOCK", raising=False)


async def failure_at(folder: Path, port: int, key_file: Path | None = None) -> WireError:
    address = Address(
        host="a",
        address="127.0.0.1",
        port=port,
        user="root",
        key_file=key_file,
        known_keys_file=folder / "known.json",
    )
    with pytest.raises(WireError) as caught:
        await ssh.connect(address)
    return caught.value


@pytest.mark.parametrize("greeting", [b"", b"Not allowed at this time\r\n", b"SSH-2.0-OpenSSH_10.0\r\n"])
def test_a_server_that_closes_the_connection_turns_us_away(tmp_path: Path, greeting: bytes) -> None:
    def close(_: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(greeting)
        writer.close()

    async def connect() -> WireError:
        async with await asyncio.start_server(close, "127.0.0.1", 0) as server:
            return await failure_at(tmp_path, server.sockets[0].getsockname()[1])

    error = asyncio.run(connect())
    assert isinstance(error, LoginError)
    assert "PerSourcePenalties" in str(error)
    assert "MaxStartups" in str(error)


def test_a_hanging_server_is_not_silent(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ssh, "LOGIN_TIMEOUT_S", 0.2)
    with socket.create_server(("127.0.0.1", 0)) as server:
        assert isinstance(asyncio.run(failure_at(tmp_path, server.getsockname()[1])), LoginError)


def test_a_closed_port_is_not_silent(tmp_path: Path) -> None:
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        assert type(asyncio.run(failure_at(tmp_path, closed.getsockname()[1]))) is WireError


def test_a_failing_proxy_is_not_silent(tmp_path: Path) -> None:
    (tmp_path / ".ssh/config").write_text("ProxyCommand true\n")
    error = asyncio.run(failure_at(tmp_path, 22))
    assert type(error) is WireError
    assert "PerSourcePenalties" in str(error)


@pytest.mark.slow
def test_a_connection_without_an_answer_is_silent(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(route, "DIAL_TIMEOUT_S", 1.0)
    # The first connection fills the backlog, so the kernel ignores the next.
    with socket.create_server(("127.0.0.1", 0), backlog=0) as full, socket.create_connection(full.getsockname()):
        error = asyncio.run(failure_at(tmp_path, full.getsockname()[1]))
    assert isinstance(error, SilenceError)
    assert "no answer on port" in str(error)


@pytest.mark.long
@pytest.mark.skipif(os.geteuid() != 0, reason="a rig needs root")
def test_the_penalty_of_a_real_sshd_is_no_silence(tmp_path: Path) -> None:
    asyncssh.generate_private_key("ssh-ed25519").write_private_key(key_file := tmp_path / "unknown")
    design = build_design(cluster_file("cache: {}"))
    with running_rig(tmp_path / "rig", design, ("openssh-server",)) as rig, rig.network():
        rig.run("mkdir", "-p", "/run/sshd")
        rig.start("sshd", "/usr/sbin/sshd", "-D", "-e")

        def fails_with(text: str) -> bool:
            errors.append(asyncio.run(failure_at(tmp_path, 22, key_file)))
            return text in str(errors[-1])

        errors: list[WireError] = []
        assert holds_within(lambda: fails_with("SSH refuses the key"), 30, 0.2), errors
        assert holds_within(lambda: not fails_with("SSH refuses the key"), 60, 0.05)
        assert isinstance(errors[-1], LoginError)
        assert "PerSourcePenalties" in str(errors[-1])
