"""How the lab plays providers: cards, rules and the imitated APIs. Nothing here makes a machine."""

import json
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest

from holdfast.common.errors import UsageError
from holdfast.host import records
from holdfast.state.authority import new_authority
from holdfast.testing.drills.clients.endpoints import applications
from holdfast.testing.lab import guest, owner, partitions, provider_rules, topology
from holdfast.testing.lab.api import digitalocean, generic, hetzner
from holdfast.testing.lab.api.cloud import MOVE_DURATION_S, REQUEST_QUOTA, Cloud, Move, Request, resource_id
from holdfast.testing.lab.command import lab_up
from holdfast.testing.lab.plan import LabError, LabPlan, Topology, layout, refuse_change, serialize_plan
from holdfast.testing.lab.steps import lab_of
from tests.support.lab.providers import PAGES, furnished, spec_on_page
from tests.support.lab_plans import VIP, A, B, a_plan


@pytest.mark.parametrize("kind", PAGES)
def test_the_file_of_each_page_fits_its_network(kind: Topology, tmp_path: Path) -> None:
    cluster = furnished(tmp_path, spec_on_page(kind))
    plan = lab_of(cluster.file, cluster.design, topology=kind).plan
    topology.check_topology(plan)
    assert records.parse(LabPlan, serialize_plan(plan)).topology is kind
    assert "cloud-init" in plan.packages


def test_drills_visit_any_three_servers_at_their_public_addresses(tmp_path: Path) -> None:
    cluster = furnished(tmp_path, spec_on_page(Topology.PUBLIC))
    (tmp_path / "ca.crt").write_text(new_authority("shop", datetime.now(UTC)).certificate)
    (shop,) = applications(cluster.design, tmp_path / "ca.crt")
    assert len(shop.fallbacks) == 2


def test_a_plain_lab_has_nothing_of_a_provider(tmp_path: Path) -> None:
    cluster = furnished(tmp_path, spec_on_page(Topology.ROUTED))
    plan = cluster.lab.plan
    assert (plan.packages, plan.machines[0].public) == (cluster.design.packages(), "")
    assert partitions.cut_links(plan, [("a", "b")]).inject[0] == "nft"


@pytest.mark.parametrize(
    ("page", "kind", "complaint"),
    [
        (Topology.ROUTED, Topology.ROUTED, "would call the real provider"),
        (Topology.LAYER2, Topology.PUBLIC, "add `wireguard: true`"),
        (Topology.PUBLIC, Topology.PLAIN, "use --network public"),
    ],
)
def test_a_file_that_does_not_fit_is_refused(page: Topology, kind: Topology, complaint: str, tmp_path: Path) -> None:
    cluster = furnished(tmp_path, spec_on_page(page).replace(topology.ENDPOINT, "https://api.example.org"))
    with pytest.raises(UsageError, match=complaint):
        lab_up(cluster.file, network=kind)


@pytest.mark.parametrize(
    ("plan", "complaint"),
    [
        (a_plan(Topology.ROUTED, machines=(replace(A, public=""),)), "host a has no public address"),
        (a_plan(Topology.ROUTED, reserved=("10.0.0.100",)), "unreachable from the outside"),
        (a_plan(Topology.ROUTED, other_networks=("10.1.0.0/16",)), "only one site"),
        (a_plan(Topology.LAYER2, reserved=("203.0.113.7",)), "one block"),
        (a_plan(Topology.NAT, machines=(A, replace(B, address="10.0.1.139"))), "used twice"),
    ],
)
def test_a_plan_that_does_not_fit_is_refused(plan: LabPlan, complaint: str) -> None:
    with pytest.raises(LabError, match=complaint):
        topology.check_topology(plan)


def test_a_lab_keeps_its_topology() -> None:
    with pytest.raises(LabError, match="topology routed, but now needs nat"):
        refuse_change("shop", layout(a_plan(Topology.ROUTED)), layout(a_plan(Topology.NAT)))


def test_only_the_outside_reaches_a_provider(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(owner, "LABS", tmp_path)
    (tmp_path / "shop").mkdir()
    (tmp_path / "shop/lab.json").write_text(
        json.dumps(layout(a_plan(Topology.NAT)) | {owner.FOLDER_KEY: str(tmp_path)})
    )
    assert not owner.uses_public_addresses(tmp_path / "another")
    with pytest.raises(LabError, match="holdfast lab outside"):
        owner.uses_public_addresses(tmp_path)


@pytest.mark.parametrize("kind", PAGES)
def test_no_imitated_address_leaves_the_lab(kind: Topology) -> None:
    plan = a_plan(kind)
    dropped = [
        line for line in provider_rules.render_firewall(plan).splitlines() if 'oifname "uplink" ip daddr' in line
    ]
    assert all(address in "".join(dropped) for address in (A.public, B.public, VIP, plan.network))
    assert topology.plan_uplink(plan).network.startswith("169.254.")


def test_a_private_card_is_behind_a_gateway() -> None:
    text = guest.guest_files(a_plan(Topology.ROUTED), A)["etc/network/interfaces.d/50-cloud-init"]
    assert "address 198.51.100.11/32\n    mtu 1500\n    gateway 172.31.1.1\n" in text
    assert "address 10.0.1.11/32\n    mtu 1450\n" in text
    assert "ip route add 10.0.0.0/16 via 10.0.0.1" in text


def test_behind_nat_no_card_has_the_public_address() -> None:
    (card,) = topology.machine_interfaces(a_plan(Topology.NAT), B)
    assert (card.addresses, card.gateway) == (("10.0.2.12/24", "10.0.2.140/24"), "10.0.2.1")


@dataclass
class Project:
    """A cloud with a clock that the test moves."""

    kind: Topology
    now_s: float = 0.0
    led: list[Move] = field(default_factory=list)

    def __post_init__(self) -> None:
        self.cloud = Cloud(a_plan(self.kind), self.led.append, lambda: self.now_s)

    def ask(self, method: str, path: str, token: str = "any", **body: object) -> tuple[int, Any]:
        dialect = {Topology.ROUTED: hetzner.handle_request, Topology.ANCHOR: digitalocean.handle_request}.get(
            self.kind, generic.handle_request
        )
        answer = dialect(self.cloud, Request(method, path, B.public, token, body=body))
        return answer.status, answer.body

    def wait(self, for_s: float) -> None:
        self.now_s += for_s
        self.cloud.finish_moves()


def test_hetzner_moves_an_address_after_it_has_answered() -> None:
    project = Project(Topology.ROUTED)
    server = int(project.ask("GET", "/hetzner/v1/metadata/instance-id", token="")[1])
    (address,) = project.ask("GET", "/v1/floating_ips")[1]["floating_ips"]
    assert (address["ip"], address["server"]) == (VIP, None)
    assign = f"/v1/floating_ips/{address['id']}/actions/assign"
    status, body = project.ask("POST", assign, server=server)
    assert (status, body["action"]["status"], project.led) == (201, "running", [])
    assert project.ask("POST", assign, server=server)[1]["error"]["code"] == "locked"
    project.wait(MOVE_DURATION_S)
    assert project.ask("GET", f"/v1/actions/{body['action']['id']}")[1]["action"]["status"] == "success"
    assert project.ask("GET", f"/v1/floating_ips/{address['id']}")[1]["floating_ip"]["server"] == server
    assert [move.machine for move in project.led] == [B]


def test_digitalocean_locks_an_address_while_it_moves() -> None:
    project, path = Project(Topology.ANCHOR), f"/v2/reserved_ips/{VIP}"
    assert project.ask("POST", f"{path}/actions", type="assign", droplet_id=7)[0] == 422
    action = project.ask("POST", f"{path}/actions", type="assign", droplet_id=resource_id("b"))[1]["action"]
    assert project.ask("GET", path)[1]["reserved_ip"]["locked"]
    project.wait(MOVE_DURATION_S)
    assert project.ask("GET", f"{path}/actions/{action['id']}")[1]["action"]["status"] == "completed"
    assert project.ask("GET", "/metadata/v1/reserved_ip/ipv4/ip_address", token="") == (200, VIP)
    assert project.ask("GET", "/metadata/v1/interfaces/public/0/anchor_ipv4/address", token="") == (200, "10.19.2.12")


def test_some_orders_are_refused() -> None:
    project, statuses = Project(Topology.NAT), []
    for host in "abbaa":
        statuses.append(project.ask("PUT", f"/addresses/{VIP}/{host}")[0])
        project.wait(MOVE_DURATION_S)
    assert statuses == [202, 503, 202, 202, 200]


def test_requests_need_a_token_and_are_limited() -> None:
    project, path = Project(Topology.NAT), f"/addresses/{VIP}"
    assert project.ask("GET", path, token="")[0] == 401
    assert [project.ask("GET", path)[0] for _ in range(REQUEST_QUOTA + 1)] == [200] * REQUEST_QUOTA + [429]
    project.wait(1)
    assert project.ask("GET", path)[0] == 200
