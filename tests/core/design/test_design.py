"""The design: binding, flows, order, digest."""

from dataclasses import replace

import pytest

from holdfast.config.spec import EdgeOptions, Layer
from holdfast.core.contract.context import Declaration, Need
from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import File, fill_values, value_mark, values_in
from holdfast.core.contract.probes import Reading, State
from holdfast.core.design import bind
from holdfast.core.design.design import Design, make_design
from holdfast.core.design.render import render_design
from holdfast.core.status.judgement import DEGRADED, DOWN, HEALTHY, UNKNOWN, UNREACHABLE, UNSAFE
from holdfast.core.status.status import derive_status
from tests.support.toy_engines import STORE, TOYS, WEB, spec


def test_members_are_placed_where_their_layer_is() -> None:
    names = [member.name for member in make_design(spec(), TOYS).members]
    assert names == ["store@a", "store@b", "store@c", "web@a"]


def test_flows_follow_from_needs_and_peers() -> None:
    flows = make_design(spec(), TOYS).flows
    to_b = {(flow.source, flow.port) for flow in flows if flow.target == "b"}
    assert to_b == {("", 22), ("a", 5432), ("a", 8008), ("c", 5432)}
    assert {(flow.source, flow.port) for flow in flows if flow.target == "a" and not flow.source} == {
        ("", 22),
        ("", 443),
    }
    assert all(flow.reason for flow in flows)


def test_a_server_starts_before_its_clients() -> None:
    assert make_design(spec(), TOYS).stages == (("store",), ("web",))


def test_a_need_that_nobody_meets_is_an_error() -> None:
    lonely = replace(WEB, declare=lambda _spec, _layer, _host: Declaration(needs=(Need("cache"),)))
    with pytest.raises(bind.BindError, match="web@a needs cache"):
        make_design(spec(), {"store": STORE, "web": lonely})


def test_components_that_wait_for_each_other_are_an_error() -> None:
    wants = replace(STORE, declare=lambda *given: replace(STORE.declare(*given), needs=(Need("entry"),)))
    with pytest.raises(bind.BindError, match="wait for each other"):
        make_design(spec(), {"store": wants, "web": WEB})


def test_members_are_called_like_their_layer_when_it_has_a_name_of_its_own() -> None:
    stock = replace(spec().layers["database"], name="stock")
    design = make_design(replace(spec(), layers={"stock": stock, "edge": spec().layers["edge"]}), TOYS)
    assert [member.name for member in design.members] == ["stock@a", "stock@b", "stock@c", "web@a"]
    assert design.member_name_for("stock") == "stock"
    assert design.contexts[Member("stock", "a")].options == stock.options


def test_a_need_can_say_which_layer_it_means() -> None:
    stock = replace(spec().layers["database"], name="stock")
    both = replace(spec(), layers={**spec().layers, "stock": replace(stock, hosts=("b",))})
    quiet = replace(STORE, build=lambda _context: ())
    picky = replace(WEB, declare=lambda *_: Declaration(needs=(Need("sql", layer="stock"),)))
    with pytest.raises(bind.BindError, match="port 5432 belongs to stock@b and store@b"):
        make_design(both, {"store": quiet, "web": picky})
    apart = replace(both, layers={**both.layers, "database": replace(both.layers["database"], hosts=("a",))})
    assert [binding.server.name for binding in make_design(apart, {"store": quiet, "web": picky}).bindings] == [
        "stock@b"
    ]


def test_two_members_cannot_own_one_file() -> None:
    own = File("/etc/store.conf", "")
    twin = replace(WEB, build=lambda _context: (own,))
    with pytest.raises(bind.BindError, match=r"file /etc/store.conf belongs to store@a and web@a"):
        make_design(spec(), {"store": STORE, "web": twin})


def test_two_members_may_have_the_same_program() -> None:
    shared = File("/usr/local/lib/holdfast/tool/main.py", "print()")

    def both(other: File) -> Design:
        web, store = (replace(WEB, build=lambda _: (shared,)), replace(STORE, build=lambda _: (other,)))
        return make_design(spec(), {"store": store, "web": web})

    assert both(shared).parts[Member("web", "a")] == both(shared).parts[Member("store", "a")]
    with pytest.raises(bind.BindError, match=r"tool/main\.py belongs to store@a and web@a"):
        both(replace(shared, content="print(1)"))


def test_the_digest_is_of_the_content_only() -> None:
    assert make_design(spec(), TOYS).digest == make_design(spec(), TOYS).digest
    assert make_design(spec(size=11), TOYS).digest != make_design(spec(), TOYS).digest


def test_rendered_files_hold_names_of_secrets_only() -> None:
    files = render_design(make_design(spec(), TOYS))
    assert "password = @@store/admin@@" in files["a/etc/store.conf"]
    assert "unit store.service enabled and running" in files["a/PARTS.txt"]


def test_values_are_put_in_by_name() -> None:
    text = f"a={value_mark('x/y')} b={value_mark('z.key')}"
    assert values_in(text) == {"x/y", "z.key"}
    assert fill_values(text, {"x/y": "1", "z.key": "2"}) == "a=1 b=2"
    with pytest.raises(KeyError):
        fill_values(text, {"x/y": "1"})


def _readings(**roles: str) -> dict[Member, Reading]:
    return {Member("store", host): Reading(State.OK, role) for host, role in roles.items()} | {
        Member("web", "a"): Reading(State.OK)
    }


@pytest.mark.parametrize(
    ("readings", "health"),
    [
        (_readings(a="leader", b="replica", c="replica"), HEALTHY),
        (_readings(a="leader", b="leader", c="replica"), UNSAFE),
        (_readings(a="leader", b="replica"), DEGRADED),
        (_readings(a="leader", b="replica", c="replica") | {Member("web", "a"): Reading(State.DOWN)}, DOWN),
        (_readings(a="leader", b="replica", c="replica") | {Member("web", "a"): Reading(State.UNKNOWN)}, UNKNOWN),
    ],
)
def test_health_is_judged_from_all_readings(readings: dict[Member, Reading], health: str) -> None:
    assert derive_status(make_design(spec(), TOYS), readings).health == health


def test_what_no_customer_needs_degrades_a_cluster_and_no_more() -> None:
    design = make_design(spec(), TOYS | {"web": replace(WEB, vital=False)})
    well = _readings(a="leader", b="replica", c="replica")
    status = derive_status(design, well | {Member("web", "a"): Reading(State.DOWN, reason="dead")})
    assert (status.health, status.serving) == (DEGRADED, True)
    assert (status.is_good_enough_after(1.0), status.is_good_enough_after(60.0)) == (False, True)
    needed = derive_status(make_design(spec(), TOYS), well | {Member("web", "a"): Reading(State.DOWN, reason="dead")})
    assert (needed.health, needed.serving, needed.is_good_enough_after(60.0)) == (DOWN, False, False)


def test_when_no_host_answers_nothing_is_known() -> None:
    silent = Reading(State.DOWN, reason="host unreachable: no route", facts=UNREACHABLE)
    design = make_design(spec(), TOYS)
    assert derive_status(design, dict.fromkeys(design.members, silent)).health == UNKNOWN
    one = dict.fromkeys(design.members, silent) | {Member("store", "a"): Reading(State.OK, "leader")}
    assert derive_status(design, one).health == DOWN


def test_a_floating_address_that_nobody_holds_is_not_healthy() -> None:
    edge = Layer("edge", "edge", "web", ("a",), EdgeOptions(vip="10.9.0.100"))
    floating = replace(spec(), layers={**spec().layers, "edge": edge})
    design = make_design(floating, TOYS | {"web": replace(WEB, options=EdgeOptions)})
    assert derive_status(design, _readings(a="leader", b="replica", c="replica")).health == DEGRADED
    held = _readings(a="leader", b="replica", c="replica") | {Member("web", "a"): Reading(State.OK, "holder")}
    assert derive_status(design, held).health == HEALTHY
