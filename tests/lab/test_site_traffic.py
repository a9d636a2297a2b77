"""Customers reach the site in charge: through the other site's edge, and by DNS. This computer is the name server."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from holdfast.engines.edge.nginx.relay import PORT
from holdfast.testing.lab import partitions
from holdfast.testing.lab.computer import run
from tests.support.lab.acme import authority, name_server
from tests.support.lab.cluster import LabCluster
from tests.support.lab.edges import NAME, machines, seconds_until, visit
from tests.support.lab.site_traffic import HERE, NORTH, SOUTH, SPEC

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.sequential]


@pytest.fixture(scope="module")
def sites(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LabCluster]:
    folder = tmp_path_factory.mktemp("follow")
    (folder / "dns.key").write_text(run(["tsig-keygen", "holdfast"]))
    with machines(folder, SPEC) as made, name_server(HERE, folder, f"name {NAME}. A"):
        made.holdfast("apply", "-y", timeout_s=400)
        made.healthy()
        yield made


def in_dns() -> str:
    return run(["dig", "+short", f"@{HERE}", NAME]).strip()


def test_the_standby_passes_a_request_on_as_it_came(sites: LabCluster) -> None:
    lies = ("-H", "X-Real-IP: 192.0.2.1", "-H", "X-Forwarded-For: 192.0.2.1", "-H", "X-Forwarded-Proto: http")
    for address, visitor in ((NORTH, HERE), (SOUTH, "10.94.0.1")):
        seen = visit(sites, address, *lies, "--data-binary", "@-", stdin="x" * 3_000_000)
        wanted = {"server": "a", "size": 3_000_000, "path": "/a%2Fb?c", "host": NAME}
        assert seen == seen | wanted | {"x-forwarded-for": visitor, "x-forwarded-proto": "https"}
    plain = run(["curl", "-fsS", "--noproxy", "*", "-H", f"Host: {NAME}", SOUTH])
    assert json.loads(plain)["x-forwarded-proto"] == "http"


def test_only_an_edge_may_pass_requests_on(sites: LabCluster) -> None:
    ask = ("curl", "-sk", "-o", "/dev/null", "-w", "%{http_code}", "-H", f"Host: {NAME}", f"https://{NORTH}:{PORT}")
    shown = (("--cert", f"/var/lib/holdfast/certificates/pki/{purpose}/z.pem") for purpose in ("host", "relay"))
    assert [sites.inside("z", *ask, *each) for each in ((), *shown)] == ["400", "400", "200"]


def test_both_addresses_and_dns_follow_a_switch(sites: LabCluster) -> None:
    seconds_until(lambda: in_dns() == NORTH)
    for site, host, address in (("south", "z", SOUTH), ("north", "a", NORTH)):
        sites.holdfast("site", "switch", site, "-y")
        seconds_until(lambda: in_dns() == address, 10)  # noqa: B023
        assert [visit(sites, each).get("server") for each in (NORTH, SOUTH)] == [host, host]


def test_a_lost_site_comes_back_and_neither_serves_nor_draws_customers(sites: LabCluster) -> None:
    sites.lab.power_off("a")
    sites.holdfast("site", "switch", "south", "--lost", "north", "-y")
    seconds_until(lambda: in_dns() == SOUTH, 10)
    assert visit(sites, SOUTH).get("server") == "z"
    run(partitions.cut_links(sites.lab.plan, (("a", "z"), ("z", "a"))).inject)
    sites.lab.power_on("a")
    seconds_until(lambda: "error: 503" in visit(sites, NORTH)["error"])
    sites.inside("a", "systemctl", "start", "holdfast-announce")
    assert in_dns() == SOUTH
    sites.lab.heal()
    seconds_until(lambda: visit(sites, NORTH).get("server") == "z")


def test_the_dry_run_changes_nothing_and_finds_a_wrong_key(sites: LabCluster) -> None:
    before = run(["dig", "+short", f"@{HERE}", "example.org", "SOA"])
    sites.inside("a", "systemctl", "start", "holdfast-announce-dry-run")
    assert "dry run failed" not in str(sites.healthy())
    assert run(["dig", "+short", f"@{HERE}", "example.org", "SOA"]) == before
    sites.inside("a", "tee", "/etc/holdfast/announce.key", stdin=run(["tsig-keygen", "holdfast"]))
    sites.inside("a", "systemctl", "start", "holdfast-announce-dry-run")
    assert "dry run failed" in str(sites.status())


def test_the_site_that_no_name_leads_to_orders_the_certificate_for_both(sites: LabCluster, tmp_path: Path) -> None:
    standby = "z" if in_dns() == NORTH else "a"
    with authority(HERE, tmp_path) as pebble:
        sites.edit("plain_http: serve", f"acme: ops@example.org, acme_server: '{pebble.directory}'")
        sites.holdfast("apply", "-y")
        pebble.introduce(sites)
        # Only this host finds the name, so only it can order.
        sites.inside(standby, "tee", "-a", "/etc/hosts", stdin=f"{in_dns()} {NAME}\n")
        # The first start may only join a round that has looked for the name before.
        for _ in range(2):
            sites.inside(standby, "systemctl", "start", "edge-acme", timeout_s=180)
        trust = ("--cacert", str(pebble.root))
        seconds_until(lambda: all("server" in visit(sites, each, *trust) for each in (NORTH, SOUTH)))
        assert pebble.issued == 1
