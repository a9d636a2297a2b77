"""Renewals with the real dehydrated, Pebble, BIND and resolver, on one host in a network namespace of its own."""

import base64
import ctypes
import json
import os
import shutil
import ssl
import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import replace
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest
from cryptography import x509

from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import GENERATION, File, fill_values
from holdfast.engines.edge.dehydrated.build import ACCOUNT_KEY, CONFIG, DNS_KEY, HOOK, PROGRAM, SETTINGS
from holdfast.host import records
from holdfast.host.waiting import holds_within
from holdfast.state import authority as pki
from tests.support.cluster_files import build_design, cluster_file
from tests.support.lab.acme import authority, name_server
from tests.support.public_certificates import bundle, identity

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(
        os.geteuid() != 0 or not all(map(shutil.which, ("dehydrated", "pebble", "named"))),
        reason="needs root, dehydrated, pebble and bind9",
    ),
]

# The address is on the namespace's loopback interface. A cluster file refuses 127.0.0.1 as a name server.
HERE, CLONE_NEWNET = "10.5.0.9", 0x40000000
SHOP, WWW, OLD = NAMES = ("shop.example.org", "www.example.org", "old.example.org")
ALIVE = f"shop A {HERE}\nwww A {HERE}\n"
# The host's program, with the resolver and the stand-in for systemctl that the test provides.
LAUNCHER = """#!/bin/sh
PATH={folder}:$PATH CURL_CA_BUNDLE={folder}/mail.crt no_proxy=* exec unshare --mount sh -ec '
mount --bind {folder}/resolv.conf /etc/resolv.conf
exec {python} -m holdfast.engines.edge.dehydrated.service "$@"' - {settings} {verb} "$@"
"""


@pytest.fixture(autouse=True)
def private_network() -> Iterator[None]:
    """Give this thread and its children a loopback interface of their own, with free ports 53 and 80."""
    libc = ctypes.CDLL(None)
    with Path("/proc/thread-self/ns/net").open() as former:
        if libc.unshare(CLONE_NEWNET):
            pytest.skip("needs a network namespace")
        try:
            subprocess.run(("ip", "link", "set", "lo", "up"), check=True)
            subprocess.run(("ip", "address", "add", HERE, "dev", "lo"), check=True)
            yield
        finally:
            assert not libc.setns(former.fileno(), CLONE_NEWNET)


class Edge:
    """An edge host with the files of its Design, moved into a folder."""

    def __init__(self, folder: Path, stack: ExitStack, records: str, options: str = "", **pebble: object) -> None:
        self.folder, self.state = folder, folder / "var/lib/dehydrated"
        (folder / "dns.key").write_bytes(subprocess.check_output(("tsig-keygen", "holdfast")))
        (folder / "resolv.conf").write_text(f"nameserver {HERE}\n")
        (folder / "systemctl").symlink_to("/bin/true")
        identity(folder / "etc/holdfast/acme", pki.new_authority("test", pki.now()), HERE)
        for path in ("var/lib/dehydrated/challenges", "etc/holdfast/public", "www/.well-known"):
            (folder / path).mkdir(parents=True)
        (folder / "www/.well-known/acme-challenge").symlink_to(self.state / "challenges")
        stack.enter_context(name_server(HERE, folder, "zonesub TXT", records))
        self.pebble = stack.enter_context(authority(HERE, folder, **pebble))
        assert holds_within(lambda: self.dig("ns.example.org", "A"), 60)
        web = ThreadingHTTPServer((HERE, 80), partial(SimpleHTTPRequestHandler, directory=folder / "www"))
        threading.Thread(target=stack.enter_context(web).serve_forever, daemon=True).start()
        stack.callback(web.shutdown)
        self.apply(options)

    def dig(self, name: str, kind: str) -> bytes:
        return subprocess.run(("dig", "+short", f"@{HERE}", name, kind), capture_output=True, check=False).stdout

    def apply(self, options: str, names: tuple[str, ...] = NAMES) -> None:
        edge = f"edge: {{acme: ops@example.org, acme_server: '{self.pebble.directory}', {options}}}"
        app = f"app: {{package: shop, command: shop, domains: {list(names)}}}"
        parts = build_design(cluster_file(f"{edge}, {app}", hosts="a")).parts[Member("dehydrated", "a")]
        for part in parts:
            if isinstance(part, File) and part.path in (CONFIG, SETTINGS):
                text = part.content
                for root in ("/etc/", "/var/", "/usr/local/"):
                    text = text.replace(root, f"{self.folder}{root}")
                self.write(part.path, fill_values(text, {GENERATION: ""}))
        shutil.copy(self.folder / "dns.key", f"{self.folder}{DNS_KEY}")
        for path, verb in ((PROGRAM, ""), (HOOK, "hook")):
            settings = f"{self.folder}{SETTINGS}"
            self.write(path, LAUNCHER.format(folder=self.folder, python=sys.executable, settings=settings, verb=verb))

    def write(self, path: str, text: str) -> None:
        file = Path(f"{self.folder}{path}")
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)
        file.chmod(0o700)

    def install(self, age_days: float) -> None:
        """Give it a certificate for all three names, which lives for 45 days."""
        old = replace(bundle(*NAMES, age_days=age_days), authority=self.pebble.directory)
        records.write(self.state / "installed.json", old)

    def renew(self, *options: str) -> str:
        """Run the program, and return the failure that `status` would show."""
        subprocess.run((f"{self.folder}{PROGRAM}", "renew", *options), check=True, timeout=600)
        return (self.state / "failure").read_text() if (self.state / "failure").exists() else ""

    @property
    def certificate(self) -> x509.Certificate:
        return x509.load_pem_x509_certificate((self.folder / "etc/holdfast/public/edge.pem").read_bytes())

    @property
    def names(self) -> set[str]:
        names = self.certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
        return set(names.get_values_for_type(x509.DNSName))

    @property
    def is_from_pebble(self) -> bool:
        return "Pebble" in self.certificate.issuer.rfc4514_string()


@pytest.fixture
def stack(private_network: None) -> Iterator[ExitStack]:
    with ExitStack() as servers:
        yield servers


@pytest.mark.parametrize(
    "record",
    ["", "old TXT retired", "old NS nowhere.invalid.", "old A 127.0.0.2"],
    ids=["no such name", "no data", "zone is gone", "points elsewhere"],
)
def test_a_dead_name_does_not_cost_the_others_their_certificate(
    tmp_path: Path, stack: ExitStack, record: str
) -> None:
    edge = Edge(tmp_path, stack, f"{ALIVE}{record}\n")
    edge.install(age_days=38)
    assert OLD in edge.renew("--scheduled")
    assert (edge.is_from_pebble, edge.names) == (True, {SHOP, WWW})


def test_a_dead_name_is_reported_but_keeps_its_certificate_while_there_is_time(
    tmp_path: Path, stack: ExitStack
) -> None:
    edge = Edge(tmp_path, stack, f"{ALIVE}old TXT retired\n")
    edge.install(age_days=31)
    assert f"refused for {OLD}: " in edge.renew("--scheduled")
    assert edge.names == set(NAMES)
    edge.apply("", (SHOP, WWW))
    assert edge.renew("--scheduled") == ""
    assert (edge.is_from_pebble, edge.names) == (True, {SHOP, WWW})


def test_a_domain_whose_zone_takes_no_record_is_left_out(tmp_path: Path, stack: ExitStack) -> None:
    edge = Edge(tmp_path, stack, "")
    edge.apply(f"acme_dns: {{server: {HERE}, key: dns.key}}", (SHOP, "sold.example.net", "*.example.org"))
    assert "refused for sold.example.net: " in edge.renew()
    assert edge.names == {"*.example.org"}
    assert not edge.dig("_acme-challenge.example.org", "TXT")


def test_a_revoked_certificate_is_replaced_at_once(tmp_path: Path, stack: ExitStack) -> None:
    edge = Edge(tmp_path, stack, f"{ALIVE}old A {HERE}\n")
    curl = ("curl", "-sS", "--noproxy", "*", "--cacert", edge.pebble.certificate, edge.pebble.directory)
    if "renewalInfo" not in json.loads(subprocess.check_output(curl)):
        pytest.skip("needs Pebble 2.6")
    assert edge.renew("--scheduled") == edge.renew("--scheduled") == ""
    assert edge.pebble.issued == 1
    first = edge.certificate
    (chain,) = edge.state.glob("certs/*/cert.pem")
    revoke = ("dehydrated", "--config", f"{tmp_path}{CONFIG}", "--revoke", shutil.copy(chain, tmp_path))
    subprocess.run(revoke, check=True, env=os.environ | {"CURL_CA_BUNDLE": str(edge.pebble.certificate)})
    edge.renew("--scheduled")
    assert edge.certificate == first, "the authority has asked for some hours between two questions"
    info = edge.state / "renewal-info.json"
    info.write_text(json.dumps([entry | {"ask_again_s": 0} for entry in json.loads(info.read_text())]))
    assert edge.renew("--scheduled") == edge.renew("--scheduled") == ""
    assert edge.certificate != first
    assert edge.pebble.issued == 2


def test_an_authority_gets_its_account_key_and_no_command_line_does(tmp_path: Path, stack: ExitStack) -> None:
    secret = ssl.RAND_bytes(32)
    key = base64.urlsafe_b64encode(secret).decode().rstrip("=")
    required = {"externalAccountBindingRequired": True, "externalAccountMACKeys": {"kid-1": key}}
    edge = Edge(tmp_path, stack, ALIVE, **required)
    assert "set `acme_account`" in edge.renew()
    edge.write("/openssl", f'#!/bin/sh\necho "$@" >>{tmp_path}/argv\nexec {shutil.which("openssl")} "$@"\n')
    edge.apply("acme_account: {id: kid-1, key: account.key}", (SHOP,))
    edge.write(ACCOUNT_KEY, f"{key}\n")
    assert edge.renew() == ""
    assert edge.is_from_pebble
    assert secret.hex() not in (tmp_path / "argv").read_text()
