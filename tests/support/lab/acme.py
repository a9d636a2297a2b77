"""Let's Encrypt's test server, and a name server for example.org. Both run on this computer."""

import json
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from holdfast.ssh.local import command_environment
from holdfast.testing.lab.computer import run_unchecked
from tests.support.lab.alert_receivers import self_signed
from tests.support.lab.cluster import LabCluster
from tests.support.lab.edges import APP, seconds_until

NAMED = """
include "dns.key";
controls {{}};
options {{ listen-on {{ {address}; }}; listen-on-v6 {{ none; }}; recursion no; dnssec-validation no;
          pid-file none; session-keyfile none; }};
zone "example.org" {{ type primary; file "zone"; update-policy {{ grant holdfast {granted}; }}; }};
"""
NETWORK = "10.90.45"
HERE, VIP = f"{NETWORK}.1", f"{NETWORK}.100"
SPEC = f"""
name: public
hosts: {{a: {NETWORK}.11, b: {NETWORK}.12, c: {NETWORK}.13}}
layers:
  edge: {{vip: {VIP}, acme: ops@example.org, acme_server: 'https://{HERE}:14000/dir'}}
  app: {APP}
"""


@contextmanager
def name_server(address: str, folder: Path, granted: str, records: str = "") -> Iterator[None]:
    """Run BIND while the block runs. ``granted``: what ``dns.key`` in the folder may change."""
    (folder / "named.conf").write_text(NAMED.format(address=address, granted=granted))
    (folder / "zone").write_text(f"$TTL 30\n@ SOA ns ops 1 60 60 600 30\n@ NS ns\nns A {address}\n{records}")
    with subprocess.Popen(("named", "-f", "-c", "named.conf"), cwd=folder, env=command_environment()) as server:
        try:
            yield
        finally:
            server.kill()


@dataclass(frozen=True)
class Authority:
    """A running authority. ``certificate``: that of its API. ``root``: by which browsers would know its work."""

    directory: str
    certificate: Path
    root: Path
    log: Path

    @property
    def issued(self) -> int:
        """How many certificates it has issued."""
        return self.log.read_text().count("Issued certificate")

    def introduce(self, cluster: LabCluster) -> None:
        """Have all machines trust its API."""
        for host in cluster.hosts:
            cluster.inside(
                host, "tee", "/usr/local/share/ca-certificates/trial.crt", stdin=self.certificate.read_text()
            )
            cluster.inside(host, "update-ca-certificates", "--fresh")


@contextmanager
def authority(
    address: str, folder: Path, port: int = 14000, lifetime_s: int = 45 * 86400, **options: object
) -> Iterator[Authority]:
    """Run pebble while the block runs. It asks the name server at its own address."""
    certificate, key = self_signed(address, folder)
    made = Authority(f"https://{address}:{port}/dir", certificate, folder / "root.pem", folder / "pebble.log")
    api, management = f"{address}:{port}", f"{address}:{port + 1000}"
    files = {"certificate": str(certificate), "privateKey": str(key)}
    ways = {"httpPort": 80, "tlsPort": 443, "certificateValidityPeriod": lifetime_s}
    settings = {"listenAddress": api, "managementListenAddress": management, **files, **ways, **options}
    (folder / "pebble.json").write_text(json.dumps({"pebble": settings}))
    argv = ("pebble", "-config", str(folder / "pebble.json"), "-dnsserver", f"{address}:53")
    # By default it dawdles, and refuses some good requests.
    steady = {**command_environment(), "PEBBLE_VA_NOSLEEP": "1", "PEBBLE_WFE_NONCEREJECT": "0"}
    fetch = ("curl", "-fsS", "--noproxy", "*", "--cacert", str(certificate), "-o", str(made.root))
    with made.log.open("w") as log, subprocess.Popen(argv, stdout=log, stderr=log, env=steady) as run:
        try:
            seconds_until(lambda: not run_unchecked((*fetch, f"https://{management}/roots/0")).returncode)
            yield made
        finally:
            run.kill()
