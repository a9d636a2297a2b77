"""Certificates are renewed by the hosts themselves, and nobody notices; after a year switched off as well."""

import re
from datetime import timedelta

import pytest

from tests.support.lab.certificates import RENEW, let_time_pass, on_all
from tests.support.lab.cluster import LabCluster
from tests.support.lab.measurements import Measured

pytestmark = pytest.mark.lab

# One line: whoever answers at ADDRESS PORT, how long is its certificate good? PostgreSQL wants to be asked for TLS.
ASK = 'openssl s_client -connect "$1:$2" $3 </dev/null 2>/dev/null | openssl x509 -noout -fingerprint -sha256'
SPOKEN_TLS = {443: "", 2379: "", 2380: "", 5432: "-starttls postgres", 6379: "", 8008: "", 26379: ""}
# etcd for clients and for members, Patroni's API: each wants a certificate of its own purpose.
CLOSED = {2379: {"dcs"}, 2380: {"dcs"}, 8008: {"sql"}}


def served(cluster: LabCluster) -> dict[tuple[str, int], str]:
    """Return the fingerprint of the certificate that every TLS port serves, asked from the machine itself."""
    found = {}
    for host in cluster.design.spec.hosts:
        for port, words in SPOKEN_TLS.items():
            found[host.name, port] = fingerprint(cluster, host.name, host.address, port, words)
    return found


def fingerprint(cluster: LabCluster, host: str, address: str, port: int, words: str) -> str:
    """Ask one port; the text that comes back must be a fingerprint."""
    argv = ("bash", "-c", ASK.replace("$3", words), "ask", address, str(port))
    told = cluster.inside(host, *argv, check=False).strip()
    assert re.fullmatch(r"sha256 Fingerprint=[0-9A-F:]{95}", told), f"{host}:{port} serves no certificate: {told!r}"
    return told


@pytest.mark.long
def test_hosts_renew_their_certificates_under_load(cluster: LabCluster, measured: Measured) -> None:
    let_time_pass(cluster, timedelta(days=20))
    assert {each["state"] for each in cluster.status()["members"] if each["component"] == "pki"} == {"degraded"}
    before = served(cluster)
    # Customers, servers and the renewal share the cores of one computer: with 55 requests a second on two of them it
    # is the customers themselves who get no time (seen: 26 of 2034 reads were late, and no server was ever asked).
    with cluster.customers(reads_per_s=25, writes_per_s=10) as shop:
        shop.shop_calmly()
        # Every host has a time of its own for it; all at once is the worst that can happen.
        on_all(cluster, *RENEW)
        shop.shop_calmly()
    after = served(cluster)
    assert {port: cluster.let_in("a", port) for port in CLOSED} == CLOSED
    stale = [port for port in before if before[port] == after[port]]
    measured("ports with a new certificate", f"{len(after) - len(stale)} of {len(after)}")
    measured("failed requests", shop.failures())
    measured("longest gap between reads (s)", shop.reads_gap_s())
    measured("longest gap between acknowledged orders (s)", shop.writes_gap_s())
    assert stale == []
    with measured.in_time():
        assert shop.failed_requests() == {}
    shop.assert_nothing_lost()
    assert cluster.data("plan")["changes"] == []


@pytest.mark.long
def test_a_cluster_that_was_off_for_a_year_starts(cluster: LabCluster, measured: Measured) -> None:
    let_time_pass(cluster, timedelta(days=-275))
    for power in ("off", "on"):
        for host in cluster.hosts:
            cluster.holdfast("lab", "power", power, host)
    measured("healthy after switching on (s)", cluster.ready())
    assert cluster.data("plan")["changes"] == []


@pytest.mark.long
def test_one_apply_heals_a_cluster_whose_certificates_have_all_expired(
    cluster: LabCluster, measured: Measured
) -> None:
    let_time_pass(cluster, timedelta(days=-1))
    assert cluster.status()["health"] != "healthy"
    cluster.holdfast("apply", "-y")
    measured("healthy after the apply (s)", cluster.ready())
    assert cluster.data("plan")["changes"] == []


def test_the_edge_speaks_modern_tls_only(cluster: LabCluster) -> None:
    # The lowest security level: else this client itself would refuse the old versions.
    ask = "openssl s_client -cipher DEFAULT@SECLEVEL=0 -connect $1:443 $2 </dev/null 2>&1"
    spoken = {
        version: "Cipher is (NONE)"
        not in cluster.inside("a", "bash", "-c", ask, "ask", cluster.vip, version, check=False)
        for version in ("-tls1", "-tls1_1", "-tls1_2", "-tls1_3")
    }
    assert spoken == {"-tls1": False, "-tls1_1": False, "-tls1_2": True, "-tls1_3": True}
