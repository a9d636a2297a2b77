"""One public certificate for all edge hosts: who orders it, and how it gets to the others.

The hosts are folders, and talk by real TLS. test_real_authority.py has a real authority.
"""

import io
import json
import socket
import ssl
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime, timedelta
from functools import cache
from pathlib import Path
from unittest.mock import Mock

import pytest

from holdfast.config.parse import parse
from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import File, fill_values
from holdfast.core.design.design import make_design
from holdfast.engines.edge.dehydrated.build import SETTINGS
from holdfast.engines.edge.dehydrated.service import authority, dns01, exchange, renewal, renewal_info, store
from holdfast.engines.edge.dehydrated.service.__main__ import main
from holdfast.engines.edge.dehydrated.service.certificates import (
    Bundle,
    IssuedCertificate,
    choose_best_certificate,
    parse_bundle,
)
from holdfast.engines.edge.dehydrated.service.exchange import Survey
from holdfast.engines.edge.dehydrated.service.renewal import Turn, decide_turn, is_due
from holdfast.engines.edge.dehydrated.service.settings import AcmeSettings, DnsSettings, EdgeSettings
from holdfast.host import commands, files, peers, records
from holdfast.host.errors import HostError
from holdfast.host.waiting import holds_within
from holdfast.state import authority as pki
from holdfast.state.vault import Vault
from tests.support.cluster_files import build_design
from tests.support.public_certificates import bundle, identity

SHOP, WWW, DAY_S = "shop.example.org", "www.example.org", 86400
ADDRESSES = {"a": "127.0.45.1", "b": "127.0.45.2", "c": "127.0.45.3"}


def issued(*names: str, age_days: float = 0, lifetime_days: float = 45) -> IssuedCertificate:
    """Return what is known at the time 0."""
    return IssuedCertificate(
        Bundle("", "", ""), frozenset(names), -age_days * DAY_S, (lifetime_days - age_days) * DAY_S
    )


@dataclass
class Edges:
    """Three hosts, and the orders that the authority has got."""

    hosts: dict[str, AcmeSettings] = field(default_factory=dict)
    dead: set[str] = field(default_factory=set)
    orders: list[str] = field(default_factory=list)
    addresses: set[str] = field(default_factory=set)

    def serve(self, host: str, listener: socket.socket) -> None:
        with suppress(OSError):
            while connection := listener.accept()[0]:
                if host in self.dead:
                    connection.close()
                else:
                    peers.run_in_background(exchange.serve, self.hosts[host], connection)

    def dehydrated(self, settings: AcmeSettings, _timeout_s: float, *words: str) -> None:
        if "--domain" not in words:
            return
        self.orders.append(names := words[words.index("--domain") + 1])
        if "elsewhere" in names:
            raise HostError("it leads elsewhere")
        time.sleep(0.3)
        made, folder = bundle(*names.split()), settings.state_dir / "certs" / words[words.index("--alias") + 1]
        folder.mkdir(parents=True, exist_ok=True)
        (folder / "privkey.pem").write_text(made.key)
        (folder / "fullchain.pem").write_text(made.chain)

    def renew(self, hosts: str) -> list[str]:
        with ThreadPoolExecutor() as pool:
            return list(pool.map(renewal.renew, (self.hosts[each] for each in hosts)))

    def give(self, made: Bundle) -> None:
        for each in self.hosts.values():
            store.install_best_certificate(each, [made])

    def want(self, hosts: str, *names: str) -> None:
        self.hosts |= {each: replace(self.hosts[each], names=names) for each in hosts}

    def agree(self, hosts: str) -> bool:
        shown = [self.hosts[each].edge.certificate for each in hosts]
        return holds_within(lambda: all(map(Path.exists, shown)) and len({*map(Path.read_text, shown)}) == 1, 20)


@pytest.fixture
def edges(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Edges]:
    made, signer, port, listeners = Edges(), pki.new_authority("test", pki.now()), 0, []
    monkeypatch.setattr(authority, "_run_dehydrated", made.dehydrated)
    monkeypatch.setattr(commands, "systemctl", lambda *_: commands.Result("systemctl", 0))
    # Every poll would start openssl twice for each certificate.
    monkeypatch.setattr(store, "parse_bundle", cache(parse_bundle))
    monkeypatch.setattr(renewal, "exists_in_dns", lambda _: True)
    monkeypatch.setattr(renewal, "find_addresses", lambda _: made.addresses)
    for name in ("UNREACHABLE_WAIT_S", "SURVEY_INTERVAL_S", "RETRY_S"):
        monkeypatch.setattr(renewal, name, 0.1)
    for host, address in ADDRESSES.items():
        listeners.append(socket.create_server((address, port)))
        port, home = listeners[-1].getsockname()[1], tmp_path / host
        tls, others = identity(home / "tls", signer, address), {k: v for k, v in ADDRESSES.items() if k != host}
        edge = EdgeSettings("edge", home / "edge.crt", home / "edge.key", tls / "host.crt", tls / "host.key")
        made.hosts[host] = AcmeSettings(host, others, port, tls, (SHOP,), "", home / "config", home, edge, None)
        (home / "config").touch()
        peers.run_in_background(made.serve, host, listeners[-1])
    yield made
    for each in listeners:
        each.shutdown(socket.SHUT_RDWR)
        each.close()


@pytest.mark.slow
def test_hosts_that_begin_together_order_once(edges: Edges) -> None:
    for each in edges.hosts.values():
        store.link_internal_certificate(each)
    assert edges.renew("abc") == ["", "", ""]
    assert edges.agree("abc")
    assert edges.orders == [SHOP]
    edge = edges.hosts["c"].edge
    ssl.create_default_context(ssl.Purpose.CLIENT_AUTH).load_cert_chain(edge.certificate, edge.key)
    assert edge.key.stat().st_mode & 0o777 == 0o600


@pytest.mark.slow
@pytest.mark.parametrize(("dead", "alive"), [("a", "bc"), ("c", "ab")])
def test_it_is_renewed_without_any_one_host_which_then_orders_nothing(edges: Edges, dead: str, alive: str) -> None:
    edges.give(bundle(SHOP, age_days=31))
    edges.dead.add(dead)
    edges.renew(alive)
    edges.dead.clear()
    edges.renew(dead)
    assert edges.agree("abc")
    assert edges.orders == [SHOP]


@pytest.mark.slow
def test_a_planted_certificate_ends_with_its_generation(edges: Edges) -> None:
    """Dated ahead, it would outrank every real one, and never be due. Host c brings it back later."""
    planted = bundle(SHOP, age_days=-900)
    edges.give(planted)
    edges.renew("a")
    assert edges.orders == []
    for hosts in ("ab", "c"):
        edges.hosts |= {host: replace(edges.hosts[host], generation="next") for host in hosts}
        edges.renew("abc")
    assert edges.agree("abc")
    assert edges.orders == [SHOP]
    assert planted.key not in edges.hosts["a"].edge.key.read_text()


@pytest.mark.slow
def test_another_clusters_certificate_is_served_until_the_first_order(
    edges: Edges, tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    def run_on(host: str, verb: str, stdin: str = "") -> str:
        records.write(tmp_path / "settings.json", edges.hosts[host])
        monkeypatch.setattr("sys.stdin", io.StringIO(stdin))
        capsys.readouterr()
        main(str(tmp_path / "settings.json"), verb)
        return capsys.readouterr().out

    assert run_on("c", "export") == ""
    with pytest.raises(HostError, match="for other domains"):
        run_on("a", "adopt", records.to_json(bundle(WWW)))
    old_bundle = bundle(SHOP, age_days=1)
    store.install_best_certificate(edges.hosts["c"], [old_bundle])
    run_on("a", "adopt", run_on("c", "export"))
    assert old_bundle.key in edges.hosts["a"].edge.key.read_text()

    edges.dead.add("c")
    edges.renew("a")
    assert edges.orders == [SHOP]
    assert old_bundle.key not in edges.hosts["a"].edge.key.read_text()


@pytest.mark.slow
def test_a_host_that_missed_an_apply_starts_no_race_of_orders(edges: Edges) -> None:
    edges.give(bundle(SHOP, age_days=1))
    edges.want("ab", WWW)
    for host in "acbca":
        edges.renew(host)
    assert edges.orders == [WWW]


@pytest.mark.slow
def test_a_new_name_that_leads_elsewhere_does_not_stop_the_renewal(edges: Edges) -> None:
    edges.give(bundle(SHOP, age_days=31))
    edges.want("abc", SHOP, "elsewhere.example.org")
    assert edges.renew("a") == ["the certificate was refused for elsewhere.example.org: it leads elsewhere"]
    assert edges.orders == [f"{SHOP} elsewhere.example.org", SHOP]
    assert edges.agree("abc")


@pytest.mark.slow
def test_hosts_with_a_certificate_each_from_the_former_version_keep_the_newest(edges: Edges) -> None:
    former = {host: bundle(SHOP, age_days=age) for host, age in zip("abc", (9, 3, 6), strict=True)}
    for host, made in former.items():
        own = edges.hosts[host]
        files.replace(own.state_dir / "certs/edge/fullchain.pem", made.chain)
        files.replace(own.state_dir / "certs/edge/privkey.pem", made.key)
        own.edge.certificate.write_text(made.chain)
        own.edge.key.write_text(made.key)
    # The apply reaches one host after the other.
    edges.dead.update("abc")
    for host in "abc":
        edges.dead.remove(host)
        assert edges.renew(host) == [""]
    assert holds_within(lambda: former["b"].chain in edges.hosts["a"].edge.certificate.read_text(), 20)
    assert edges.agree("abc")
    assert edges.orders == []


@pytest.mark.slow
def test_failed_orders_back_off_to_one_a_day_until_something_changes(
    edges: Edges, monkeypatch: pytest.MonkeyPatch
) -> None:
    own, clock = replace(edges.hosts["a"], peers={}, names=("elsewhere.example.org",)), Mock(return_value=time.time())
    monkeypatch.setattr(time, "time", clock)

    def is_tried(is_scheduled: bool = True) -> bool:
        edges.orders.clear()
        try:
            reason = renewal.renew(own, is_scheduled)
        except HostError as error:
            reason = str(error)
        assert "it leads elsewhere" in reason
        clock.return_value += 3600
        return bool(edges.orders)

    assert [hour for hour in range(100) if is_tried()] == [0, 1, 2, 3, 5, 9, 17, 33, 57, 81]
    assert is_tried(is_scheduled=False)
    for change in (lambda: edges.addresses.add("10.5.0.9"), own.config_file.touch):
        assert not is_tried()
        change()
        assert all(is_tried() for _ in range(4))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("start_days", "end_days", "is_replaced"),
    [(-1, -0.9, True), (-1, 1, True), (1, 2, False), (19, 21, False), (-1, -2, False)],
    ids=["past", "begun", "still to come", "usual", "invalid"],
)
def test_an_early_renewal_window_is_obeyed_once_it_has_begun(
    edges: Edges, monkeypatch: pytest.MonkeyPatch, start_days: float, end_days: float, is_replaced: bool
) -> None:
    """The authority is imitated, because Debian 12's Pebble has no renewal information."""
    own, old, now = replace(edges.hosts["a"], peers={}), bundle(SHOP, age_days=10), datetime.now(UTC)
    window = {"start": str(now + timedelta(start_days)), "end": str(now + timedelta(end_days))}
    replies = {renewal_info.LETS_ENCRYPT: {"renewalInfo": "info"}, "info/old": {"suggestedWindow": window}}
    monkeypatch.setattr(renewal_info, "_get", lambda url: (json.dumps(replies[url]), ""))
    with_id = replace(parse_bundle(old), certificate_id="old")
    monkeypatch.setattr(store, "parse_bundle", lambda each: with_id if each == old else parse_bundle(each))
    store.install_best_certificate(own, [old])
    assert renewal.renew(own) == renewal.renew(own) == ""
    assert edges.orders == [SHOP] * is_replaced


@pytest.mark.parametrize(
    "detail", [f'Cannot issue for \\"{WWW}\\": forbidden', f"prevented from requesting certificates for {WWW}."]
)
def test_a_name_that_is_refused_outright_is_the_one_to_blame(detail: str) -> None:
    result = commands.Result("dehydrated", 1, f"Processing {SHOP} {WWW}\n", f'{{\n  "detail": "{detail}",\n}}')
    assert authority.find_blamed_names(result, (SHOP, WWW, "example.org")) == (WWW,)


def test_the_same_certificate_is_not_ordered_again_soon(edges: Edges) -> None:
    authority.order_certificate(edges.hosts["a"], (SHOP,))
    with pytest.raises(HostError, match="is the clock right"):
        authority.order_certificate(edges.hosts["a"], (SHOP,))


@pytest.mark.parametrize("shows_one", [True, False])
def test_a_stranger_gets_no_key(edges: Edges, tmp_path: Path, shows_one: bool) -> None:
    own = edges.hosts["a"]
    store.install_best_certificate(own, [bundle(SHOP)])
    context = peers.anonymous_tls_context(own.tls_dir)
    if shows_one:
        other = identity(tmp_path / "stranger", pki.new_authority("other", pki.now()), ADDRESSES["b"])
        context.load_cert_chain(other / "host.crt", other / "host.key")

    def ask() -> exchange.Message:
        with peers.open_tls_socket((ADDRESSES["a"], own.port), ADDRESSES["a"], context, 10) as link:
            peers.send(link, exchange.Message(None))
            return next(peers.receive(exchange.Message, link, 10))

    with pytest.raises((ssl.SSLError, ConnectionError)):
        ask()


def test_a_bundle_counts_only_when_it_is_whole() -> None:
    whole = bundle(SHOP, "*.Example.org")
    found = parse_bundle(whole)
    assert found
    assert found.names == {SHOP, "*.example.org"}
    assert found.not_after_s - found.not_before_s == 45 * DAY_S
    assert not any(map(parse_bundle, (replace(whole, key=bundle(SHOP).key), replace(whole, chain=whole.chain[:200]))))
    assert "PRIVATE" not in repr(found)


def test_the_best_one_lasts_has_most_names_and_is_the_newest() -> None:
    ending, fewer, older, newer = (
        issued(SHOP, WWW, age_days=40),
        issued(SHOP),
        issued(SHOP, WWW, age_days=9),
        issued("*.example.org", age_days=2),
    )
    ranked = (ending, fewer, older, newer)
    assert tuple(choose_best_certificate(ranked[:count], "", (SHOP, WWW), 0) for count in (1, 2, 3, 4)) == ranked
    assert choose_best_certificate(ranked, "https://another.example", (SHOP, WWW), 0) is None


@pytest.mark.parametrize(
    ("lifetime", "silent", "hosts", "first_day"), [(90, 0, 3, 61), (45, 1, 3, 31), (45, 1, 2, 31), (45, 2, 3, 38)]
)
def test_it_is_due_by_its_lifetime_and_later_in_a_minority(
    lifetime: int, silent: int, hosts: int, first_day: int
) -> None:
    for age, due in ((first_day - 2, False), (first_day, True)):
        found = Survey(issued(SHOP, age_days=age, lifetime_days=lifetime), frozenset(), frozenset("xy"[:silent]))
        assert is_due(found, hosts, 0) == due


@pytest.mark.parametrize(
    ("ordering", "silent", "waited_s", "wanted"),
    [
        ("", "", 0, Turn.ORDER),
        ("ac", "", 0, Turn.GIVE_WAY),
        ("c", "", 900, Turn.WAIT),
        ("", "a", 0, Turn.WAIT),
        ("", "a", 60, Turn.ORDER),
    ],
)
def test_a_host_orders_only_under_the_one_flag(ordering: str, silent: str, waited_s: int, wanted: Turn) -> None:
    assert decide_turn("b", Survey(None, frozenset(ordering), frozenset(silent)), waited_s) == wanted


def test_a_refusal_is_told_in_the_words_of_the_authority() -> None:
    for said in ('["error","detail"]\t"no \\"x\\""\n', '{\n  "detail": "no \\"x\\"",\n}'):
        assert authority.extract_failure_reason(commands.Result("dehydrated", 1, "Processing\n", said)) == 'no "x"'


def test_a_command_is_told_each_record_and_its_failure_shows_no_token(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(dns01, "_dig", lambda *_: [])
    (key := tmp_path / "key").write_text("token-of-the-provider\n")
    command = 'echo "$HOLDFAST_ACTION $HOLDFAST_RECORD $HOLDFAST_VALUE $(cat "$HOLDFAST_KEY_FILE")"; exit 1'
    dns01.handle_hook_event(DnsSettings("", command, key), "startup_hook", ())
    with pytest.raises(HostError, match=r": remove _acme-challenge.example.org proof \*\*\*$"):
        dns01.handle_hook_event(DnsSettings("", command, key), "clean_challenge", ("example.org", "token", "proof"))


def test_the_edge_hosts_of_both_sites_know_and_reach_each_other() -> None:
    text = json.dumps(
        {
            "name": "shop",
            "sites": {"north": {}, "south": {"standby": True}},
            "hosts": {"a": "10.5.0.1", "b": "10.5.0.2", "z": {"address": "10.6.0.1", "site": "south"}},
            "layers": {
                "edge": {
                    "hosts": ["a", "z"],
                    "acme": "o@example.org",
                    "acme_dns": {"server": "10.5.0.9", "key": "k"},
                },
                "app": {"source": "app", "command": "x", "domains": ["*.example.org"]},
            },
        }
    )
    design = build_design(text)
    parts = design.parts[Member("dehydrated", "z")]
    found = records.parse(AcmeSettings, next(p.content for p in parts if isinstance(p, File) and p.path == SETTINGS))
    assert (found.peers, found.names) == ({"a": "10.5.0.1"}, ("*.example.org",))
    assert {(each.source, each.target) for each in design.flows if each.port == found.port} == {
        ("a", "z"),
        ("z", "a"),
    }


def test_the_generation_changes_only_in_the_last_phase_of_a_rotation(tmp_path: Path) -> None:
    layers = f"{{edge: {{acme: ops@example.org}}, app: {{package: shop, command: shop, domains: [{SHOP}]}}}}"
    design = make_design(parse(f"name: x\nhosts: {{a: 10.5.0.1}}\nlayers: {layers}", "cluster.yaml", lambda *_: ""))
    parts = design.parts[Member("dehydrated", "a")]
    text = next(part.content for part in parts if isinstance(part, File) and part.path == SETTINGS)
    vault, generations = Vault.beside(tmp_path / "cluster.yaml"), []
    for _ in range(5):
        generations.append(
            records.parse(AcmeSettings, fill_values(text, vault.values_for(design, pki.now()))).generation
        )
        vault.advance_rotation(design, pki.now())
    assert generations[:3] == ["", "", ""]
    assert generations[3] == generations[4] != ""
