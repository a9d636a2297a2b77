"""Programs as they are: a package's settings, folders and migration, a database without TLS, and why one fails."""

import asyncio
import json
import socket
import ssl
from contextlib import suppress
from datetime import UTC, datetime
from functools import cache, partial
from pathlib import Path

import pytest

from holdfast.config.load import load
from holdfast.core.apply.converge import find_pending_once_parts
from holdfast.core.contract.hooks.logs import LogQuery
from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import Certificate, Effect, Once, Unit, fill_values, key_of
from holdfast.core.contract.probes import Output
from holdfast.core.design.design import Design, make_design
from holdfast.core.plan.plan import Change
from holdfast.core.status.journals import FIELDS, search_journal
from holdfast.core.status.log_excerpts import JournalLine, failure_line
from holdfast.engines.database.mariadb.service import relay as mariadb
from holdfast.engines.database.postgres.service import relay as postgres
from holdfast.engines.edge.haproxy.readings import read_relays
from holdfast.host import relay
from holdfast.host.errors import HostError
from holdfast.state.authority import issue_certificate, new_authority
from holdfast.state.vault import Vault
from tests.support import project
from tests.support.applications import design, file, refused
from tests.support.cluster_files import build_design, cluster_file
from tests.support.fake_wire import FakeWire

EXAMPLE = project.ROOT / "examples/packages/cluster.yaml"
TEXT = """\
name: office
hosts: {a: 10.5.0.1, b: 10.5.0.2, c: 10.5.0.3}
layers:
  app: {package: my-wiki, command: wiki, hosts: [a, b], writable: [/var/cache/my-wiki]}
  database: {}
"""


@cache
def example() -> Design:
    return make_design(load(EXAMPLE))


def test_settings_get_the_variables_that_they_name_and_keep_all_else(tmp_path: Path) -> None:
    own = "@@DB_USER@@:@@DB_PASSWORD@@@@@DB_HOST@@ @@MAIL@@ @@database/app@@ @@OTHER@@ $HOME"
    (tmp_path / "wiki.ini").write_text(own)
    more = "wiki, environment: {MAIL: a@b}, settings: {/etc/my-wiki/wiki.ini: wiki.ini}, hosts"
    (tmp_path / "cluster.yaml").write_text(TEXT.replace("wiki, hosts", more))
    made = make_design(load(tmp_path / "cluster.yaml"))
    values = Vault.beside(tmp_path / "cluster.yaml").values_for(made, datetime.now(UTC))
    expected = f"app:{values['database/app']}@127.0.0.1 a@b @@database/app@@ @@OTHER@@ $HOME"
    assert fill_values(file(made, "app@a", "/etc/my-wiki/wiki.ini"), values) == expected


def test_a_package_is_prepared_with_its_settings_once_for_each_command() -> None:
    def once(command: str) -> Once:
        more = f"wiki, before_release: {command}, settings: {{/etc/my-wiki/a: b}}, hosts"
        parts = design(TEXT.replace("wiki, hosts", more)).parts[Member("app", "a")]
        return next(each for each in parts if isinstance(each, Once))

    assert (once("up").argv[-2:], once("up").required_files) == (("/var/lib/app", "up"), ("/etc/my-wiki/a",))
    assert once("up").unless != once("further").unless


def test_each_host_asks_the_database_about_its_own_version_of_a_package() -> None:
    made = design(TEXT.replace("wiki, hosts", "wiki, before_release: up, hosts"))
    first, *_, last = members = made.members_of("app")
    (once,) = (each for each in made.parts[last] if isinstance(each, Once))
    changes = {last: [Change(last, key_of(once), "~", Effect.NONE, description="")]}
    assert find_pending_once_parts(made, members, changes) == {last: [once]}
    assert f"ConditionPathExists=!{once.pending_file}\n" in file(made, first.name, "/etc/systemd/system/app.service")


def test_units_and_commands_see_the_same_writable_folders() -> None:
    text = TEXT.replace("my-wiki]", "my-wiki, /var/lib/my-wiki/media], files: [media]") + "  files: {}\n"
    made = design(text)
    for path in ("/etc/systemd/system/app.service", "/usr/local/lib/holdfast/app-run"):
        found = file(made, "app@a", path).replace('"', "")
        assert "/run/app-folders/app/writable+var+cache+my-wiki.d:/var/cache/my-wiki" in found
        assert "BindPaths=/srv/files/files/app+media:/var/lib/my-wiki/media" in found
    assert "\nfill /var/cache/my-wiki /var/cache\n" in file(made, "app@a", "/usr/local/lib/holdfast/app-mounts")


@pytest.mark.parametrize(
    ("before", "after", "said"),
    [
        ("/var/cache/my-wiki", "/usr/bin", "/usr/bin does not belong to package my-wiki alone"),
        ("/var/cache/my-wiki", "/etc/my-wiki", "does not belong to package"),
        ("/var/cache/my-wiki", "/var/lib", "does not belong to package"),
        ("/var/cache/my-wiki", "/var/lib/holdfast", "does not belong to package"),
        ("/var/cache/my-wiki", "/var/lib/my-wiki/../dpkg", "must be a folder such as"),
        ("my-wiki", "postgresql", "does not belong to package"),
        ("my-wiki", "apt", "does not belong to package"),
        ("my-wiki]", "my-wiki, /var/cache/my-wiki/a]", "/var/cache/my-wiki/a is writable already"),
        ("command: wiki", "php: /var/lib/nginx", "/var/lib/nginx does not belong to package"),
        ("package: my-wiki", "source: wiki", "is not among the folders under `files`"),
    ],
)
def test_only_folders_of_the_package_become_writable(before: str, after: str, said: str) -> None:
    assert said in refused(TEXT.replace(before, after))


@pytest.mark.parametrize("local", ["", ", local: [config]"])
def test_a_folder_that_writable_places_elsewhere_is_not_in_the_document_root(local: str) -> None:
    text = (
        TEXT.replace("command: wiki", f"php: /usr/share/my-wiki/public, files: [config, up]{local}") + "  files: {}\n"
    )
    made = design(text.replace("/var/cache/my-wiki", "/usr/share/my-wiki/config"))
    for path in ("/etc/systemd/system/app.service", "/usr/local/lib/holdfast/app-run"):
        assert "my-wiki/config" in file(made, "app@a", path)
        assert "public/config" not in file(made, "app@a", path)
    both = "/usr/share/my-wiki/config, /usr/share/my-wiki/public/config"
    assert "would be the same folder" in refused(text.replace("/var/cache/my-wiki", both))


def test_a_document_root_may_be_where_debian_links_a_package_together() -> None:
    made = design(TEXT.replace("command: wiki", "php: /var/lib/my-wiki/public"))
    assert 'DocumentRoot "/var/lib/my-wiki/public"' in file(made, "app@a", "/etc/app/apache.conf")


def test_a_relay_runs_only_for_those_who_ask_and_they_may_reach_it() -> None:
    def relays(made: Design) -> list[str]:
        parts = ((member, part) for member, own in made.parts.items() for part in own if isinstance(part, Unit))
        return [member.host for member, part in parts if part.name.startswith("sql-relay")]

    usual, plain = design(TEXT), design(TEXT.replace("wiki, hosts", "wiki, database_tls: false, hosts"))
    assert (relays(usual), relays(plain)) == ([], ["a", "b"])
    assert 'DB_PORT="5000"\nDB_SSL_CA=' in file(usual, "app@a", "/etc/holdfast/app.env")
    environment = file(plain, "app@a", "/etc/holdfast/app.env")
    assert 'DB_PORT="5003"\nDB_USER=' in environment
    assert ":5004/app?sslmode=disable" in environment
    rules = plain.contexts[Member("app", "a")].egress
    assert ("127.0.0.1", 5003) in next(each.endpoints for each in rules.allowed if each.untrusted.user.name == "app")
    assert {5003, 5004} <= {*rules.private_ports}


@pytest.mark.parametrize(
    ("choice", "url_end", "port", "has_ca"),
    [
        ("", ":5003/app", 5000, True),
        (", database_tls: true", ":5000/app?ssl-ca=/etc/holdfast/ca.crt", 5000, True),
        (", database_tls: false", ":5003/app", 5003, False),
    ],
)
def test_only_the_urls_of_mariadb_use_the_relay_by_default(choice, url_end, port, has_ca):
    layers = f"app: {{source: x, command: run{choice}}}, database: {{engine: galera}}"
    made = build_design(cluster_file(layers, hosts="a"))
    environment = file(made, "app@a", "/etc/holdfast/app.env")
    assert f'@127.0.0.1{url_end}"' in environment
    assert f'DB_PORT="{port}"' in environment
    assert ("DB_SSL_CA" in environment) == has_ca
    units = {part.name for part in made.parts[Member("haproxy", "a")] if isinstance(part, Unit)}
    assert ("sql-relay-database.service" in units) == ("5003" in url_end)


def test_the_example_has_a_relay_for_each_engine() -> None:
    for layer, engine in (("mariadb", "galera"), ("database", "postgres")):
        assert f'["{engine}", "relay"]' in file(example(), "haproxy@a", f"/usr/local/lib/holdfast/sql-relay-{layer}")


@pytest.mark.parametrize(("said", "state"), [("active\n", "ok"), ("activating\n", "degraded"), ("", "unknown")])
def test_a_relay_that_does_not_run_is_told(said: str, state: str) -> None:
    assert read_relays(Output(0, said), ("sql-relay-database.service",)).state == state


LOGIN = bytes(32) + b"me\0secret"
# The handshake; the server's first words, how much it hears in the clear, and its answer; the client's login.
PROTOCOLS = {
    "postgres": (postgres.handshake, b"", 8, b"S", (4 + len(LOGIN)).to_bytes(4, "big") + LOGIN),
    "mariadb": (mariadb.handshake, mariadb.encode_packet(0, b"\x0a"), 36, b"", mariadb.encode_packet(1, LOGIN)),
}


@pytest.mark.parametrize("trusted", [True, False], ids=["the cluster's", "a stranger's"])
@pytest.mark.parametrize("protocol", PROTOCOLS)
def test_a_login_travels_encrypted_and_to_no_stranger(protocol: str, trusted: bool, tmp_path: Path) -> None:
    handshake, greeting, clear_bytes, agreed, login = PROTOCOLS[protocol]
    now = datetime.now(UTC)
    ours, theirs = (new_authority(name, now, "") for name in ("ours", "theirs"))
    (tmp_path / "ca").write_text(ours.certificate)
    wanted = Certificate("host", "a", addresses=(relay.LOOPBACK,))
    (tmp_path / "pem").write_text(issue_certificate(ours if trusted else theirs, wanted, now).pem)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "pem")

    def listen(listener: socket.socket) -> tuple[bytes, bytes]:
        with listener.accept()[0] as line:
            line.sendall(greeting)
            clear = line.recv(clear_bytes, socket.MSG_WAITALL)
            line.sendall(agreed)
            with suppress(OSError), context.wrap_socket(line, server_side=True) as secure:
                return clear, secure.recv(1024)
        return clear, b""

    async def log_in(listener: socket.socket) -> tuple[bytes, bytes]:
        session = partial(relay.relay_session, handshake, str(tmp_path / "ca"), listener.getsockname()[1])
        async with await asyncio.start_server(session, relay.LOOPBACK, 0) as server:
            reader, writer = await asyncio.open_connection(*server.sockets[0].getsockname())
            writer.write(login)
            heard = await asyncio.to_thread(listen, listener)
            await reader.read()
            writer.close()
            return heard

    with socket.create_server((relay.LOOPBACK, 0)) as listener:
        clear, secure = asyncio.run(log_in(listener))
    assert (b"secret" in clear, b"secret" in secure) == (False, trusted)


@pytest.mark.parametrize(
    ("error", "frame"),
    [
        ("definition.rb:3:in `utime': Read-only file system (Errno::EROFS)", "\tfrom friendly_errors.rb:1:in `with'"),
        ("Mysql2::Error: This table type requires a primary key", "/usr/lib/ruby/a.rb:59:in `method_missing'"),
        ("Error: connect ECONNREFUSED", "    at onErrorNT (node:internal/streams/destroy:169:8)"),
        ("PHP Fatal error:  Uncaught PDOException", "#0 /usr/share/wiki/fatal.php(18): query()"),
    ],
)
def test_the_error_is_found_before_a_stack_trace(error: str, frame: str) -> None:
    said = [JournalLine(at_s, "app.service", text) for at_s, text in enumerate(("Booting", error, *[frame] * 99))]
    ended = JournalLine(200, "systemd", "app.service: Failed with result 'exit-code'.")
    assert failure_line([*said, ended]) == error


def test_a_journal_is_read_whatever_programs_wrote_into_it() -> None:
    entries = [
        {"__REALTIME_TIMESTAMP": "3", "MESSAGE": "Stopped", "PRIORITY": "6", "_SYSTEMD_UNIT": "init.scope"},
        {"__REALTIME_TIMESTAMP": "2", "MESSAGE": ["a", "b"], "PRIORITY": "99", "SYSLOG_IDENTIFIER": "odd"},
        {"__REALTIME_TIMESTAMP": "1", "MESSAGE": [27, 111, 255], "PRIORITY": "3", "_SYSTEMD_UNIT": "app.service"},
    ]
    wire = FakeWire("a", lambda *_: Output(0, "".join(f"{json.dumps(each)}\n" for each in entries)))
    found = [(each.unit, each.level, each.text) for each in asyncio.run(search_journal("a", wire, LogQuery(), 1))]
    assert found == [("app.service", 3, "\x1bo\ufffd"), ("odd", 6, "['a', 'b']"), ("systemd", 6, "Stopped")]


def test_nobody_hides_a_line_or_chooses_its_unit() -> None:
    line = {"__REALTIME_TIMESTAMP": "1", "MESSAGE": f"GET /{FIELDS}", "_UID": "998"}
    entries = [line | {"SYSLOG_IDENTIFIER": each} for each in ("sudo", "patroni")]
    wire = FakeWire("a", lambda *_: Output(0, "".join(f"{json.dumps(each)}\n" for each in entries)))
    assert [each.unit for each in asyncio.run(search_journal("a", wire, LogQuery(), 1))] == ["user 998"]


def test_a_relay_keeps_no_huge_login_in_its_memory() -> None:
    async def read() -> None:
        client = asyncio.StreamReader()
        client.feed_data(b"\xff\xff\xff\x01")
        client.feed_eof()
        await mariadb.read_packet(client)

    with pytest.raises(HostError, match="too long"):
        asyncio.run(read())
