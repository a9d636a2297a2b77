"""One public certificate for three edge hosts behind one address, from an authority on this computer."""

import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from holdfast.testing.lab.computer import run, run_unchecked
from tests.support.lab.acme import HERE, SPEC, VIP, Authority, authority, name_server
from tests.support.lab.cluster import LabCluster
from tests.support.lab.edges import NAME, machines, seconds_until

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.sequential]

SHORT_S = 360
RECORDS = f"shop A {VIP}\n_acme-challenge.www.blog CNAME proofs\n"


@pytest.fixture(scope="module")
def edges(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LabCluster]:
    folder = tmp_path_factory.mktemp("public")
    (folder / "dns.key").write_text(run(["tsig-keygen", "holdfast"]))
    with machines(folder, SPEC) as made, name_server(HERE, folder, "zonesub TXT", RECORDS):
        made.holdfast("apply", "-y", timeout_s=400)
        yield made


@pytest.fixture(scope="module")
def pebble(edges: LabCluster) -> Iterator[Authority]:
    with authority(HERE, edges.folder) as made:
        made.introduce(edges)
        yield made


def shown(edges: LabCluster, signer: Authority, host: str, name: str = NAME) -> str:
    """Return the certificate with which a host serves a name; "" if a browser would refuse it."""
    where = ("--cacert", str(signer.root), "--resolve", f"{name}:443:{edges.design.spec.host(host).address}")
    words = ("--max-time", "5", "--write-out", "%{certs}", "--output", "/dev/null", f"https://{name}/")
    done = run_unchecked(("curl", "-fsS", "--noproxy", "*", *where, *words))
    return "" if done.returncode else done.stdout


def agreed(edges: LabCluster, signer: Authority, hosts: str, name: str = NAME, not_this: str = "") -> str:
    """Wait until some hosts show one and the same certificate, and return it."""

    def agree() -> bool:
        found = {shown(edges, signer, host, name) for host in hosts}
        return len(found) == 1 and not found & {"", not_this}

    seconds_until(agree, within_s=240)
    return shown(edges, signer, hosts[0], name)


def begin_rounds(edges: LabCluster, hosts: str) -> None:
    for host in hosts:
        edges.inside(host, "systemctl", "start", "--no-block", "edge-acme")


def finish_rounds(edges: LabCluster, hosts: str) -> None:
    for host in hosts:
        edges.inside(host, "systemctl", "start", "edge-acme", timeout_s=240)


def test_hosts_that_begin_together_order_one_certificate(edges: LabCluster, pebble: Authority) -> None:
    finish_rounds(edges, "abc")
    assert "none of the domains resolves" in str(edges.status())
    for host in edges.hosts:
        edges.inside(host, "tee", "-a", "/etc/hosts", stdin=f"{VIP} {NAME}\n")
    begin_rounds(edges, "cba")
    agreed(edges, pebble, "abc")
    finish_rounds(edges, "abc")
    assert pebble.issued == 1
    status = str(edges.healthy())
    assert "do not trust" not in status
    assert "expires in" not in status
    assert edges.let_in("a", 7904) == {"acme"}


def test_a_replaced_host_has_a_certificate_when_it_starts_and_all_get_a_new_one(
    edges: LabCluster, pebble: Authority
) -> None:
    before = agreed(edges, pebble, "abc")
    edges.replace("c")
    assert shown(edges, pebble, "c")
    finish_rounds(edges, "abc")
    agreed(edges, pebble, "abc", not_this=before)
    assert pebble.issued == 2


def test_a_wildcard_is_proved_by_dns(edges: LabCluster, pebble: Authority) -> None:
    pebble.introduce(edges)
    edges.edit("acme: ops@example.org", f"acme: ops@example.org, acme_dns: {{server: {HERE}, key: dns.key}}")
    edges.edit(f"[{NAME}]", f"[{NAME}, example.org, '*.example.org']")
    edges.holdfast("apply", "-y", timeout_s=400)
    assert agreed(edges, pebble, "abc", "customer.example.org") == agreed(edges, pebble, "abc", "example.org")
    finish_rounds(edges, "abc")
    assert pebble.issued == 3
    assert not run(["dig", "+short", f"@{HERE}", "_acme-challenge.example.org", "TXT"]).strip()


def test_a_challenge_follows_a_cname(edges: LabCluster, pebble: Authority) -> None:
    edges.edit(f"[{NAME}, ", f"[{NAME}, www.blog.example.org, ")
    edges.holdfast("apply", "-y", timeout_s=400)
    agreed(edges, pebble, "abc", "www.blog.example.org")
    finish_rounds(edges, "abc")
    assert not run(["dig", "+short", f"@{HERE}", "proofs.example.org", "TXT"]).strip()


def test_a_stolen_key_is_replaced_by_a_rotation(edges: LabCluster, pebble: Authority) -> None:
    public_key = ("openssl", "pkey", "-pubout", "-in", "/etc/holdfast/public/edge.pem")
    before, stolen = agreed(edges, pebble, "abc"), edges.inside("a", *public_key)
    edges.holdfast("secret", "rotate", "-y", timeout_s=900)
    agreed(edges, pebble, "abc", not_this=before)
    assert edges.inside("a", *public_key) != stolen


def test_it_is_renewed_while_a_host_is_dead_which_gets_it_on_its_return(edges: LabCluster, tmp_path: Path) -> None:
    with authority(HERE, tmp_path, port=14001, lifetime_s=SHORT_S) as hasty:
        hasty.introduce(edges)
        edges.edit(f"https://{HERE}:14000/dir", hasty.directory)
        edges.holdfast("apply", "-y", timeout_s=400)
        first = agreed(edges, hasty, "abc")
        edges.power("off", "a")
        finish_rounds(edges, "b")
        assert hasty.issued == 1
        # Only the calendar makes it due.
        time.sleep(SHORT_S * 2 / 3)
        begin_rounds(edges, "bc")
        renewed = agreed(edges, hasty, "bc", not_this=first)
        edges.power("on", "a")
        assert (agreed(edges, hasty, "abc"), hasty.issued) == (renewed, 2)
