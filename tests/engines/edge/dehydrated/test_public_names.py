"""Which names a public certificate is for, whatever DNS says at this moment."""

import socket
from unittest.mock import Mock

import pytest

from holdfast.engines.edge.dehydrated.service.names import NameSelection, classify_names, exists_in_dns

SHOP, WWW, NEW = "shop.example.org", "www.example.org", "new.example.org"


@pytest.mark.parametrize("lasts", [True, False])
def test_a_name_that_has_a_certificate_keeps_it_while_no_resolver_answers(lasts: bool) -> None:
    assert classify_names((SHOP, WWW, NEW), {SHOP, WWW}, lasts, lambda _: None) == NameSelection(
        (SHOP, WWW), (), (NEW,)
    )


def test_a_new_name_waits_for_dns_and_one_that_left_the_file_is_gone() -> None:
    assert classify_names(
        (SHOP, WWW, NEW), {SHOP, "old.example.org"}, True, {WWW: True, NEW: False}.get
    ) == NameSelection((SHOP,), (WWW,), (NEW,))


def test_a_name_that_does_not_exist_any_more_is_given_up_only_before_it_costs_all_others_theirs() -> None:
    there = {SHOP: True, WWW: False}.get
    assert classify_names((SHOP, WWW), {SHOP, WWW}, True, there) == NameSelection((SHOP, WWW), (), ())
    assert classify_names((SHOP, WWW), {SHOP, WWW}, False, there) == NameSelection((SHOP,), (), (WWW,))


def test_only_a_new_name_or_the_calendar_leads_to_an_order() -> None:
    assert NameSelection((SHOP,), (), (NEW,)).plan_order(is_due=False) == ()
    assert NameSelection((SHOP,), (), (NEW,)).plan_order(is_due=True) == (SHOP,)
    assert NameSelection((SHOP,), (WWW,), ()).plan_order(is_due=False) == (SHOP, WWW)


def test_a_name_is_not_ordered_beside_its_wildcard() -> None:
    others = ("example.org", "*.example.org", "a.b.example.org")
    selection = NameSelection((SHOP,), others, ())
    assert selection.plan_order(is_due=True) == others
    assert selection.without(others).plan_order(is_due=True) == (SHOP,)


@pytest.mark.parametrize(
    ("code", "exists"), [(socket.EAI_NONAME, False), (socket.EAI_NODATA, False), (socket.EAI_AGAIN, None)]
)
def test_no_data_means_no_such_name(monkeypatch: pytest.MonkeyPatch, code: int, exists: bool | None) -> None:
    monkeypatch.setattr(socket, "getaddrinfo", Mock(side_effect=socket.gaierror(code, "")))
    assert exists_in_dns(SHOP) is exists


def test_a_name_is_looked_up_as_every_program_here_does() -> None:
    assert exists_in_dns("localhost")
    assert not exists_in_dns("nobody.invalid")
