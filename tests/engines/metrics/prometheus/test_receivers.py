"""The real Alertmanager, with the Design's files, and receivers that reply as their services do."""

import json
import shutil
import socket
import ssl
import subprocess
import time
from contextlib import ExitStack
from datetime import UTC, datetime
from itertools import pairwise
from pathlib import Path

import httpx
import pytest
from aiosmtpd.controller import Controller
from aiosmtpd.smtp import Envelope

from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import File, unescape_content
from holdfast.host.waiting import holds_within, retry_call
from tests.support.alerts import settings
from tests.support.cluster_files import build_design, cluster_file
from tests.support.lab.alert_receivers import self_signed, web_server

HERE, WHAT = "127.0.0.1", "the disk of a is full"
HOOKS = {"slack": "slack", "mattermost": "slack", "rocketchat": "rocketchat", "teams": "teams", "ntfy": "webhook"}


def free_port() -> int:
    with socket.create_server((HERE, 0)) as unused:
        return int(unused.getsockname()[1])


class Relay:
    """A mail server without a login. With a certificate, it takes mail only after STARTTLS."""

    def __init__(self, stack: ExitStack, files: tuple[Path, Path] | None) -> None:
        self.mails, tls = list[str](), None
        if files:
            tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
            tls.load_cert_chain(*files)
        server = Controller(self, HERE, free_port(), tls_context=tls, require_starttls=bool(tls), ready_timeout=60)
        server.start()
        stack.callback(server.stop)
        self.options = f"to: [ops@example.org], server: '{HERE}:{server.port}', sender: me@example.org"

    async def handle_DATA(self, _server: object, _session: object, envelope: Envelope) -> str:
        self.mails.append(str(envelope.content))
        return "250 OK"


@pytest.mark.long
@pytest.mark.skipif(not shutil.which("prometheus-alertmanager"), reason="needs Alertmanager 0.28 or later")
def test_each_receiver_shows_the_text_once_and_its_end(tmp_path: Path) -> None:
    with ExitStack() as stack:
        web = stack.enter_context(web_server(HERE))
        secure, plain = Relay(stack, self_signed(HERE, tmp_path)), Relay(stack, None)
        receivers = [f"{{{kind}: {name}}}" for name, kind in HOOKS.items()]
        receivers += [f"{{mail: {{{secure.options}}}}}", f"{{mail: {{{plain.options}, tls: false}}}}"]
        design = build_design(cluster_file(f"metrics: {{heartbeat: alive, alerts: [{', '.join(receivers)}]}}", "a"))
        for part in design.parts[Member("prometheus", "a")]:
            if isinstance(part, File) and part.path.endswith(("alertmanager.yml", "words.tmpl")):
                text = unescape_content(part.content).replace("/etc/prometheus", str(tmp_path))
                (tmp_path / Path(part.path).name).write_text(text)
        for index, (name, kind) in enumerate(HOOKS.items()):
            (tmp_path / f"alerts.{index}.{kind}").write_text(f"{web.url}/{name}\n")
        (tmp_path / "heartbeat").write_text(f"{web.url}/alive\n")
        address = f"{HERE}:{free_port()}"
        options = (f"--web.listen-address={address}", "--cluster.listen-address=", "--storage.path=data")
        argv = ("prometheus-alertmanager", "--config.file=alertmanager.yml", *options)
        stack.callback(stack.enter_context(subprocess.Popen(argv, cwd=tmp_path)).kill)

        def post(name: str, **fields: object) -> None:
            alerts = [{"labels": {"alertname": name}, **fields}]
            httpx.post(f"http://{address}/api/v2/alerts", json=alerts, trust_env=False, timeout=60).raise_for_status()

        retry_call(lambda: post("Heartbeat"), (httpx.ConnectError,), 60, 0.2)
        groups = settings(design, "a", "rules.yml")["groups"]
        rule = next(rule for group in groups for rule in group["rules"] if "alert" in rule)
        what = rule["annotations"]["what"]
        annotations = {key: text.replace(what, WHAT) for key, text in rule["annotations"].items()}
        annotations["cause"] = "GET /<!channel> @all [here](there) fills it"
        post("Disk", annotations=annotations)
        # Two group intervals, in which a receiver that seems to fail would get it again.
        time.sleep(75)
        post("Disk", annotations=annotations, endsAt=datetime.now(UTC).isoformat())
        assert holds_within(lambda: len(web.by("/alive")) == 3, 90)

    shown = {
        **{name: [each["attachments"][0]["text"] for each in web.by(f"/{name}")] for name in ("slack", "mattermost")},
        "rocketchat": [each["text"] for each in web.by("/rocketchat")],
        "teams": [json.dumps(each["attachments"]) for each in web.by("/teams")],
        # What ntfy's template for Alertmanager reads.
        "ntfy": [f"{each['status']} {each['alerts'][0]['annotations']['summary']}" for each in web.by("/ntfy")],
        "mail with TLS": secure.mails,
        "mail without": plain.mails,
    }
    for name, texts in shown.items():
        ends = [(WHAT in text, "Over since" in text or "resolved" in text) for text in texts]
        assert ends == [(True, False), (True, True)], name
    assert "GET /< !channel> @ all [here] (there) fills it" in shown["slack"][0]
    beats_s = [at_s for at_s, path, _ in web.came if path == "/alive"]
    assert all(later - earlier < 75 for earlier, later in pairwise(beats_s))
