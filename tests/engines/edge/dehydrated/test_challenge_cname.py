"""DNS-01 sets its record where the CNAMEs at `_acme-challenge` lead."""

from pathlib import Path

import pytest

from holdfast.engines.edge.dehydrated.service import dns01
from holdfast.engines.edge.dehydrated.service.settings import DnsSettings
from holdfast.host.errors import HostError

OWN = "_acme-challenge.example.org"


def changed(cnames: dict[str, str], event: str, monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """Return the names that the hook changes, when only the resolver knows some CNAMEs."""

    def dig(server: tuple[str, ...], name: str, kind: str) -> list[str]:
        if kind == "CNAME":
            return [cnames[name]] if name in cnames and not server else []
        return ['"proof"'] if kind == "TXT" else []

    names: list[str] = []
    monkeypatch.setattr(dns01, "_dig", dig)
    monkeypatch.setattr(dns01, "_change_record", lambda _dns, _action, record: names.append(record.name))
    dns01.handle_hook_event(DnsSettings("192.0.2.53", "", Path("key")), event, ("example.org", "token", "proof"))
    return names


@pytest.mark.parametrize("event", ["deploy_challenge", "clean_challenge"])
@pytest.mark.parametrize(
    ("cnames", "name"),
    [
        ({}, OWN),
        ({OWN: "One.example.net.", "one.example.net": "two.example.net."}, "two.example.net"),
        ({OWN: "cdn.example.net.", f"{dns01.UNUSED_LABEL}.example.org": "cdn.example.net."}, OWN),
        ({OWN: "-f.example.net."}, OWN),
    ],
)
def test_it_follows(cnames: dict[str, str], name: str, event: str, monkeypatch: pytest.MonkeyPatch) -> None:
    assert changed(cnames, event, monkeypatch) == [name]


def test_a_loop_is_named(monkeypatch: pytest.MonkeyPatch) -> None:
    with pytest.raises(HostError, match="loop"):
        changed({OWN: f"{OWN}."}, "deploy_challenge", monkeypatch)
