"""The operator comes from outside: by another address, a jump host or ``~/.ssh/config``. A lab does none of that."""

import asyncio
import sys
from dataclasses import replace
from pathlib import Path

import pytest

from holdfast.common.errors import UsageError
from holdfast.config.errors import SpecError
from holdfast.config.load import load
from holdfast.config.spec import LAB_COPY_HEADING
from holdfast.core.opening import address_of, addresses_outside_lab, refuse_real_addresses
from holdfast.ssh import client as ssh
from holdfast.ssh.connection import Address, WireError
from holdfast.ssh.known_keys import KnownKeys
from holdfast.ssh.library import asyncssh
from holdfast.ssh.route import Route, find_route

KEY = asyncssh.generate_private_key("ssh-ed25519")
RSA = asyncssh.generate_private_key("ssh-rsa")
PIN, OTHER_PIN = KEY.get_fingerprint(), "SHA256:" + "A" * 43
ALIAS = "Host db1\n HostName 203.0.113.9\n Port 2201\n User ann\n"
# As netcat.
RELAY = """
import os, select, socket, sys
line = socket.create_connection((sys.argv[1], int(sys.argv[2])))
other = {0: line.fileno(), line.fileno(): 1}
while data := os.read(ready := select.select(other, [], [])[0][0], 65536):
    os.write(other[ready], data)
"""


@pytest.fixture(autouse=True)
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / ".ssh").mkdir()
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.delenv("SSH_AUTH_SOCK", raising=False)


def address(folder: Path, host: str = "", login: str = "", config: str = "", heading: str = "") -> Address:
    (folder / ".ssh/config").write_text(config)
    file = folder / "cluster.yaml"
    hosts = f"hosts: {{a: {{address: 10.0.0.2, {host}}}}}"
    file.write_text(f"{heading}name: x\n{hosts}\nlayers: {{cache: {{}}}}\nssh: {{{login}}}\n")
    return address_of(file, load(file), "a")


@pytest.mark.parametrize(
    ("host", "login", "config", "wanted"),
    [
        ("", "", "", Route("10.0.0.2", 22, "root")),
        ("public: 203.0.113.2", "port: 2222", "", Route("203.0.113.2", 2222, "root")),
        ("public: 203.0.113.2, ssh: '2001:db8::2'", "", "", Route("2001:db8::2", 22, "root")),
        ("ssh: db1", "", ALIAS, Route("203.0.113.9", 2201, "ann")),
        ("ssh: db1", "user: root", ALIAS, Route("203.0.113.9", 2201, "root")),
        ("", "", "Host 10.*\n ProxyJump none\nHost *\n ProxyCommand nc %h", Route("10.0.0.2", 22, "root")),
        (
            "",
            "port: 23",
            "ProxyCommand to %r %h %p",
            Route("10.0.0.2", 23, "root", ("sh", "-c", "exec to root 10.0.0.2 23")),
        ),
    ],
)
def test_the_way_follows_the_file_and_the_ssh_config(
    tmp_path: Path, host: str, login: str, config: str, wanted: Route
) -> None:
    assert find_route(address(tmp_path, host, login, config)) == wanted


@pytest.mark.parametrize(
    ("login", "end"),
    [("", "-J one -W [10.0.0.2]:22 ssh://two"), ("jump: 'ops@own:23'", "no -W [10.0.0.2]:22 ssh://ops@own:23")],
)
def test_the_jump_host_of_the_file_comes_before_those_of_the_ssh_config(tmp_path: Path, login: str, end: str) -> None:
    assert " ".join(find_route(address(tmp_path, "", login, "ProxyJump one,two")).proxy).endswith(end)


@pytest.mark.parametrize(("host", "login"), [("ssh: -oProxyCommand=x", ""), ("ssh: 'a;b'", ""), ("", "jump: -Fx")])
def test_no_option_or_command_passes_for_a_name(tmp_path: Path, host: str, login: str) -> None:
    with pytest.raises(SpecError, match="must be"):
        address(tmp_path, host, login)


@pytest.mark.parametrize("heading", ["", LAB_COPY_HEADING], ids=["its key", "a copy"])
def test_nothing_leads_from_a_lab_to_a_real_server(tmp_path: Path, heading: str) -> None:
    if not heading:
        (tmp_path / ".holdfast/ssh").mkdir(parents=True)
        (tmp_path / ".holdfast/ssh/id_ed25519").touch()
    host = f"public: 198.18.0.2, ssh: db1, host_key: '{PIN}'"
    where = address(
        tmp_path, host, "jump: bastion, key: /production", "HostName 198.18.0.9\nProxyJump other\n", heading
    )
    assert (find_route(where), where.host_key) == (Route("10.0.0.2", 22, "root"), "")
    assert ssh.format_ssh_command(where, ()).startswith("ssh -t -F none ")
    assert where.key_file == tmp_path / ".holdfast/ssh/id_ed25519"


@pytest.mark.parametrize(
    ("host", "login", "line"),
    [
        ("", "", "ssh -t root@10.0.0.2 psql -h '/a b'"),
        ("ssh: db1", "jump: gate, key: /k", "ssh -t -J gate -p 2201 -i /k ann@db1 sudo psql -h '/a b'"),
    ],
)
def test_the_line_for_a_person_goes_the_same_way(tmp_path: Path, host: str, login: str, line: str) -> None:
    assert ssh.format_ssh_command(address(tmp_path, host, login, ALIAS), ("psql", "-h", "/a b")) == line


async def log_in(folder: Path, config: str, host: str = "", login: str = "") -> Address:
    """Log in to a server that takes its port for 22, as one behind a router does.

    Commands fail there if their session brings anything of the operator's.
    """

    def answer(process: asyncssh.SSHServerProcess[str]) -> None:
        process.stdout.write("203.0.113.1 40000 10.0.0.2 22\n")
        channel = process.channel
        process.exit(bool(process.env or process.term_type or channel.get_x11_display() or channel.get_agent_path()))

    KEY.write_private_key(folder / "own")
    (folder / "relay.py").write_text(RELAY)
    async with asyncssh.listen(
        "127.0.0.1",
        0,
        server_host_keys=[RSA, KEY],
        authorized_client_keys=asyncssh.import_authorized_keys(KEY.export_public_key().decode()),
        process_factory=answer,
        x11_forwarding=True,
        x11_auth_path=str(folder / "xauthority"),
    ) as server:
        alias = f"Host db1\n HostName 127.0.0.1\n Port {server.get_port()}\n IdentityFile ~/own\n {config}\n"
        where = address(folder, f"ssh: db1, {host}", login, alias)
        wire = await ssh.connect(where)
        assert (await wire.run(("true",))).exit_code == 0
        await wire.close()
        assert (await ssh.fetch_host_key(replace(where, host_key=""))).fingerprint == PIN
        return where


@pytest.mark.slow
@pytest.mark.parametrize("config", ["", f"ProxyCommand {sys.executable} ~/relay.py %h %p"], ids=["direct", "proxy"])
def test_a_pinned_key_outranks_the_one_seen_before(tmp_path: Path, config: str) -> None:
    known = KnownKeys(tmp_path / ".holdfast/known_hosts.json")
    known.store("10.0.0.2", "ssh-ed25519 former")
    with pytest.raises(WireError, match="not the one seen before"):
        asyncio.run(log_in(tmp_path, config))
    asyncio.run(log_in(tmp_path, config, f"host_key: '{PIN}'"))
    asyncio.run(log_in(tmp_path, config))
    with pytest.raises(WireError, match=r"not the one in hosts\.a\.host_key"):
        asyncio.run(log_in(tmp_path, config, f"host_key: '{OTHER_PIN}'"))


@pytest.mark.slow
@pytest.mark.parametrize("only", ["yes", "no"])
def test_an_identity_file_that_is_missing_is_skipped(tmp_path: Path, only: str) -> None:
    asyncio.run(log_in(tmp_path, f"IdentityFile ~/gone\n IdentitiesOnly {only}"))


def test_a_lab_sends_no_visitors_to_real_servers(tmp_path: Path) -> None:
    file = tmp_path / "cluster.yaml"
    address(tmp_path, "public: 203.0.113.2")
    assert addresses_outside_lab(file, load(file)) == ()
    address(tmp_path, "public: 203.0.113.2", heading=LAB_COPY_HEADING)
    with pytest.raises(UsageError, match=r"203\.0\.113\.2 would lead to real servers"):
        refuse_real_addresses(file, load(file))


@pytest.mark.slow
def test_an_rsa_key_that_was_seen_before_is_still_good(tmp_path: Path) -> None:
    known = KnownKeys(tmp_path / ".holdfast/known_hosts.json")
    known.store("10.0.0.2", RSA.export_public_key().decode().strip())
    asyncio.run(log_in(tmp_path, ""))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("config", "login", "why"),
    [
        ("", "port: 2222", "reach sshd on port 22, but the firewall opens only port 2222"),
        ("ProxyCommand echo shut for today >&2", "", r"a \(db1\): cannot connect through .*: shut for today"),
        ("Port many", "", "config cannot be read"),
    ],
)
def test_a_way_that_fails_says_why(tmp_path: Path, config: str, login: str, why: str) -> None:
    with pytest.raises(WireError, match=why):
        asyncio.run(log_in(tmp_path, config, "", login))


@pytest.mark.slow
@pytest.mark.parametrize(
    "config", ["ForwardX11Trusted yes", "ForwardAgent yes", "SendEnv HOLDFAST_*", "SetEnv A=b", "RequestTTY force"]
)
def test_a_server_gets_nothing_of_the_operator(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, config: str) -> None:
    monkeypatch.setenv("DISPLAY", "127.0.0.1:99")
    monkeypatch.setenv("SSH_AUTH_SOCK", str(tmp_path / "agent"))
    monkeypatch.setenv("HOLDFAST_RECOVERY_KEY", "secret")
    asyncio.run(log_in(tmp_path, config))
