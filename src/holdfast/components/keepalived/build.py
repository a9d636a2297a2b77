"""VRRP on every edge host."""

import json
from ipaddress import IPv4Address

from holdfast.model.announce import HOLDER_FILE
from holdfast.model.component import Context, Declaration, Drain, Need, Peer
from holdfast.model.outage import LASTING, Loss, Outage
from holdfast.model.parts import Effect, File, Package, Part, Unit, systemd_drop_in
from holdfast.model.programs import LIBRARY, package
from holdfast.model.spec import Host, Layer, Problem, Spec
from holdfast.model.templates import render
from holdfast.model.terms import EntryTerms

UNIT = "keepalived.service"
CONFIG = "/etc/keepalived/keepalived.conf"
INTERFACE, RELEASE, PROBE = f"{LIBRARY}/vip-interface", f"{LIBRARY}/vip-release", f"{LIBRARY}/vip-probe"
# What looks after the host for keepalived: a service of its own.
PACKAGE = "vip_watch"
WATCH_UNIT, WATCH_FACTS = "vip-watch.service", "/etc/holdfast/vip.json"
RUN = HOLDER_FILE.rpartition("/")[0]
INTERFACE_FILE = "/run/holdfast-vip.conf"
VRRP_PROTOCOL, PEER_PORT = 112, 7905
# The first standby takes over after twelve silent adverts and the skew, 0.25 s; each further one 0.08 s later. With
# the same timeout two become holder within a millisecond, and neighbours may remember the one that yields. Many
# small steps and not three of 0.1 s: on links that lose 30 % each way three in a row are lost every other second.
ADVERT_INTERVAL_S = 0.02
SILENT_ADVERTS, STEP_ADVERTS = 12, 4
# So long nobody has the address after its holder died: measured 0.5 to 0.8 s.
MOVE_S = 1.0
# A provider is asked within this time after that: the new holder must be sure of itself, and find out where it is.
ASKING_S = 2.0
# Who was silent for so long is no longer counted as one of the edge hosts, and a host that gave the address up, as
# another was believed to hold it, tries again.
MEMORY_S = 90.0
# So often the holder tells its neighbours again, by its place in line. Two that hold the address, as one is cut off
# from the other but not from customers, must not speak in step: then the wrong one would always have the last word.
ANNOUNCED_EVERY_S = (2, 3, 5, 7, 11)
# Points of the first host, what the holder has more than others, and what a failing check costs: a holder always
# outweighs those who come back, and a failing one is outweighed by everybody (at least 20 against at most 20).
FIRST_PRIORITY, HOLDER_BONUS, CHECK_COST = 120, 100, 200


def place(spec: Spec, _layer: Layer) -> tuple[str, ...]:
    """The edge hosts, when the spec asks for a floating address."""
    return spec.hosts_of("edge") if spec.entry.vip else ()


def declare(_spec: Spec, _layer: Layer, _host: Host) -> Declaration:
    """Needs the edge on its own host (that is what it checks), and talks VRRP to its peers."""
    peers = (Peer(VRRP_PROTOCOL, "VRRP adverts", "vrrp"), Peer(PEER_PORT, "who holds the address?", "udp"))
    return Declaration(needs=(Need("entry", scope="here"),), peers=peers)


def move_s(spec: Spec) -> float:
    """Return how long after the holder's death visitors reach the next one."""
    announce = spec.entry.announce
    return MOVE_S + (ASKING_S + announce.takes_s if announce and spec.entry.moved_by_provider else 0)


def outage(context: Context, loss: Loss) -> Outage:
    """Return what the death of members costs: the address moves."""
    if loss.left and not loss.missing:
        return Outage(move_s(context.spec), "the floating address moves")
    return Outage(LASTING, "no server holds the floating address")


def check(spec: Spec, _layer: Layer) -> tuple[Problem, ...]:
    """Refuse a promise for which the provider is too slow."""
    takes_s, promised_s = move_s(spec), spec.promises.rto_s
    if not spec.entry.moved_by_provider or len(spec.hosts_of("edge")) == 1 or takes_s <= promised_s:
        return ()
    message = f"rto is {promised_s:g} s, but no visitor gets in for up to {takes_s:g} s when the address must move"
    hint = f"promise {takes_s:g}s or more; or lower announce.takes, if your provider is faster"
    return (Problem(("promises", "rto"), message, hint),)


def has_own_uplink(spec: Spec) -> bool:
    """Return whether visitors may come in by another interface than that on which the hosts talk."""
    return bool(spec.entry.interface) or IPv4Address(spec.entry.vip) not in spec.network


def drain_host(context: Context) -> Drain | None:
    """Give the address to another host, if there is one: a stop sends priority 0."""
    drain = Drain(("systemctl", "stop", UNIT), ("systemctl", "start", "--no-block", UNIT))
    return drain if len(context.peers) > 1 else None


def build(context: Context) -> tuple[Part, ...]:
    """Return the parts of one edge host."""
    values = {**_values(context), "interface_file": INTERFACE_FILE}
    return (
        Package("keepalived"),
        _tool(INTERFACE, "interface.sh.j2", values),
        _tool(RELEASE, "release.sh.j2", values),
        _tool(PROBE, "probe.sh.j2", values),
        File(
            CONFIG, render(__package__, "keepalived.conf.j2", **values), mode=0o640, unit=UNIT, effect=Effect.RELOAD
        ),
        systemd_drop_in(UNIT, render(__package__, "keepalived.service.j2", **values)),
        # The tool writes the file that the configuration includes, then has keepalived check both.
        Unit(UNIT, verify=(INTERFACE, "verify")),
        *_watch(context, values),
    )


def _watch(context: Context, values: dict[str, object]) -> tuple[Part, ...]:
    """Return the service that tells keepalived what it would otherwise start processes for."""
    facts = json.dumps(settings(context), indent=2, sort_keys=True) + "\n"
    unit = render(__package__, "watch.service.j2", library=LIBRARY, name=PACKAGE, settings=WATCH_FACTS, **values)
    # It may be away for a moment at any time: the address stays where it is.
    return (
        Package("python3"),
        *package(__package__, PACKAGE, unit=WATCH_UNIT, effect=Effect.RELOAD),
        File(WATCH_FACTS, facts, unit=WATCH_UNIT, effect=Effect.RELOAD),
        File(f"/etc/systemd/system/{WATCH_UNIT}", unit, unit=WATCH_UNIT, effect=Effect.RELOAD),
        Unit(WATCH_UNIT),
    )


def settings(context: Context) -> dict[str, object]:
    """Return all that the service must know."""
    terms = context.bound(EntryTerms)[0].offer.terms
    return {
        "folder": RUN,
        "vip": context.spec.entry.vip,
        "port": terms.live_port,
        "name": terms.live_name,
        "path": terms.live_path,
        "host": context.host.name,
        "hosts": {host.name: host.address for host in context.peers},
        "memory_s": MEMORY_S,
        "peer_port": PEER_PORT,
        "router": router_id(context.spec.entry.vip or ""),
        **({"apart": True} if has_own_uplink(context.spec) else {}),
        **({"moved_within_s": move_s(context.spec)} if context.spec.entry.moved_by_provider else {}),
    }


def _tool(path: str, template: str, values: dict[str, object]) -> File:
    return File(path, render(__package__, template, **values), mode=0o755)


def _values(context: Context) -> dict[str, object]:
    vip = context.spec.entry.vip or ""
    entry = context.bound(EntryTerms)[0].offer
    place_in_line = context.peers.index(context.host)
    others = [host for host in context.peers if host.name != context.host.name]
    return {
        "host": context.host,
        "others": others,
        "vip": vip,
        "router_id": router_id(vip),
        "entry": entry.terms,
        "interface": context.spec.entry.interface,
        "apart": has_own_uplink(context.spec),
        "moved_by_provider": context.spec.entry.moved_by_provider,
        "advert_interval_s": ADVERT_INTERVAL_S,
        "silent_adverts": SILENT_ADVERTS + STEP_ADVERTS * place_in_line,
        "announced_every_s": announced_every_s(place_in_line),
        "priority": priority(place_in_line, len(context.peers)),
        "holder_bonus": HOLDER_BONUS,
        "check_cost": CHECK_COST,
        "config": CONFIG,
        "watch_unit": WATCH_UNIT,
        "run": RUN,
        "run_name": RUN.rpartition("/")[2],
        "find_interface": INTERFACE,
        "release": RELEASE,
    }


def priority(place_in_line: int, hosts: int) -> int:
    """Return the VRRP priority of the host at a place in the line of succession, 0 for the first.

    Never the same twice: with equal ones two standbys answer a farewell of the holder at the same moment.
    """
    return FIRST_PRIORITY - place_in_line * min(30, 100 // hosts)


def announced_every_s(place_in_line: int) -> int:
    """Return how often the host at a place in the line of succession announces an address that it holds."""
    return ANNOUNCED_EVERY_S[min(place_in_line, len(ANNOUNCED_EVERY_S) - 1)]


def router_id(vip: str) -> int:
    """Return the VRRP router id (1 to 255): the last number of the address, so two clusters rarely share one."""
    return int(vip.rsplit(".", 1)[-1]) or 255
