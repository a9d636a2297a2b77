"""Making the hosts of a lab renew their certificates early."""

from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta

from holdfast.core.contract.parts import Certificate
from holdfast.host.certificates import LIFETIME
from holdfast.state import authority
from holdfast.state.vault import Vault
from tests.support.lab.cluster import LabCluster

RENEW = ("systemctl", "start", "holdfast-certificates.service")
# Everything the daily renewal does, but for the renewal.
USE = """
import sys
sys.path.insert(0, "/usr/local/lib/holdfast/current")
from holdfast.engines.system.pki.service import renew
print(*renew.renew_all([]), sep="\\n")
"""


def let_time_pass(cluster: LabCluster, left: timedelta) -> None:
    """Exchange the certificates of all hosts for ones with so much time left, and have them used."""
    values, design = Vault.beside(cluster.file).values_for(cluster.design, authority.now()), cluster.design
    issued = authority.now() - LIFETIME + left
    for member in design.members:
        for part in design.parts[member]:
            if isinstance(part, Certificate):
                signer = authority.CertifiedKey(values[f"{part.authority}.crt"], values[f"{part.authority}.key"])
                path = f"/var/lib/holdfast/certificates/{part.name}.pem"
                cluster.inside(member.host, "tee", path, stdin=authority.issue_certificate(signer, part, issued).pem)
    on_all(cluster, "python3", "-B", "-W", "ignore", "-c", USE)


def renew_all(cluster: LabCluster) -> None:
    """Give the hosts certificates as after 60 days: signed by their own issuers, so one link longer."""
    let_time_pass(cluster, timedelta(days=20))
    on_all(cluster, *RENEW)


def on_all(cluster: LabCluster, *argv: str) -> None:
    """Run a command on all hosts at once."""
    with ThreadPoolExecutor() as pool:
        list(pool.map(lambda host: cluster.inside(host, *argv, timeout_s=180), cluster.hosts))
