"""The servers try the mail server, which runs on this computer."""

import asyncio
import socket
import ssl
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from aiosmtpd.controller import Controller

from holdfast.common.errors import Exit
from holdfast.core.fleet import Fleet
from holdfast.core.preflight import mail, steps
from holdfast.core.preflight.findings import Check, refusal
from holdfast.ssh.local import LocalWire
from tests.support.cli import Desk
from tests.support.cluster_files import build_design, cluster_file
from tests.support.lab.alert_receivers import self_signed


@contextmanager
def relay(folder: Path, kind: str) -> Iterator[int]:
    with socket.create_server(("127.0.0.1", 0)) as unused:
        port = unused.getsockname()[1]
    if kind == "closed":
        yield port
        return
    tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    tls.load_cert_chain(*self_signed("127.0.0.1", folder))
    server = Controller(object(), "127.0.0.1", port, tls_context=tls if kind == "tls" else None, ready_timeout=60)
    server.start()
    try:
        yield port
    finally:
        server.stop()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("kind", "tls", "expected"),
    [
        ("closed", "true", [("a", "cannot reach", False), ("b", "cannot reach", False)]),
        ("plain", "true", [("b", "offers no TLS", True)]),
        ("plain", "false", []),
        ("tls", "true", []),
        ("tls", "false", [("b", "do not use it", False)]),
    ],
)
def test_each_host_that_sends_tries_its_mail_server(
    tmp_path: Path, kind: str, tls: str, expected: list[tuple[str, str, bool]]
) -> None:
    app = "edge: {hosts: [c]}, app: {hosts: [a], package: shop, command: shop}"
    metrics = f"metrics: {{hosts: [b], alerts: [{{mail: {{to: [ops@example.org], tls: {tls}}}}}]}}"
    with relay(tmp_path, kind) as port:
        service = f"mail: {{server: '127.0.0.1:{port}', sender: web@example.org}}"
        design = build_design(cluster_file(f"{app}, {metrics}", extra=service))
        fleet = Fleet(dict.fromkeys("abc", LocalWire()), {})
        found = asyncio.run(mail.check_mail_routes(design, fleet, mail.list_mail_routes(design, design.members)))
    for finding, (host, words, refuses) in zip(sorted(found, key=lambda each: each.hosts), expected, strict=True):
        assert (finding.hosts, words in finding.message, finding.fails_preflight) == ((host,), True, refuses)


@pytest.mark.slow
def test_a_running_cluster_is_not_cut_off_from_a_relay_without_tls(desk: Desk) -> None:
    async def check_mail_routes(*_: object) -> object:
        return [refusal(Check.MAIL, "a", "mx offers no TLS", "add `tls: false`")]

    desk.monkeypatch.setattr(steps, "check_mail_routes", check_mail_routes)
    file, receiver = desk.folder / "cluster.yaml", "{to: [a@a.org], server: mx, sender: b@a.org}"
    file.write_text(
        file.read_text().replace("layers:\n", f"layers:\n  metrics: {{alerts: [{{mail: {receiver}}}]}}\n")
    )
    assert desk.holdfast("plan")[0] == Exit.OK, "an apply that leaves the alerts alone is not held up"
    for machine in desk.machines.values():
        state = machine._state
        machine._state = lambda part, state=state: (
            {"state": "differs"} if "alertmanager.yml" in part["key"] else state(part)
        )
    for command in (("apply", "-y"), ("check", "servers")):
        code, printed, said = desk.holdfast(*command)
        assert (code, "offers no TLS" in printed + said) == (Exit.UNFIT, True)
    assert not any("alertmanager" in done for machine in desk.machines.values() for done in machine.done)
