"""Configure keepalived (VRRP) on every edge host."""

import json
from ipaddress import IPv4Address

from holdfast.config.options.announce import HOLDER_FILE
from holdfast.config.spec import Host, Layer, Problem, Spec
from holdfast.core.contract.context import Context, Declaration, Drain, Need, Peer
from holdfast.core.contract.kinds import EdgeTerms
from holdfast.core.contract.outage import UNTIL_REPAIRED, Loss, Outage
from holdfast.core.contract.parts import Effect, File, Package, Part, Unit, systemd_drop_in
from holdfast.core.contract.programs import LIBRARY, NODE, code_digest_file
from holdfast.core.contract.templates import render

UNIT = "keepalived.service"
CONFIG = "/etc/keepalived/keepalived.conf"
INTERFACE_SCRIPT, RELEASE_SCRIPT = f"{LIBRARY}/vip-interface", f"{LIBRARY}/vip-release"
# vip-watch is Holdfast's own service, which runs the health checks for keepalived. Its code is in `service/`.
WATCH_UNIT, WATCH_SETTINGS_FILE = "vip-watch.service", "/etc/holdfast/vip.json"
RUN_DIR = HOLDER_FILE.rpartition("/")[0]
INTERFACE_FILE = "/run/holdfast-vip.conf"
VRRP_PROTOCOL, PEER_PORT = 112, 7905
# The holder of the floating address sends a VRRP advertisement (advert) at this interval.
ADVERT_INTERVAL_S = 0.02
# The first standby takes over after `SILENT_ADVERTS` missed adverts plus VRRP's skew time, 0.25 s in all. VRRP's
# usual limit of three missed adverts at 0.1 s is too sensitive: with 30 % packet loss in each direction, it would be
# reached every two seconds.
# Each further standby waits `STEP_ADVERTS` adverts longer. With equal timeouts, two standbys would take over at once.
# One would then give the address up, but other machines' ARP caches might still point to that host.
SILENT_ADVERTS, STEP_ADVERTS = 12, 4
# The time without a holder after the holder has died. It was measured at 0.5 to 0.8 s.
FAILOVER_S = 1.0
# If a hosting provider routes the address, the new holder calls the provider's API after this further delay. During
# the delay, the holder confirms its role and finds out where the provider currently routes the address.
PROVIDER_CALL_DELAY_S = 2.0
# A host that has been silent this long is no longer counted in the quorum. Also, a host that gave up the address
# because another host seemed to hold it may take the address again after this time.
PEER_MEMORY_S = 90.0
# The interval at which a holder repeats its gratuitous ARP, for the first host, the second host, and so on. After a
# partition, two holders may both reach the clients, which follow the latest announcement. With equal intervals, the
# wrong holder could always be the last to announce.
ARP_INTERVALS_S = (2, 3, 5, 7, 11)
# The first host's VRRP priority, the bonus for holding the address, and the penalty for a failed health check.
# The bonus keeps a recovered host from taking the address back. The penalty ranks a failing host below every healthy
# one: it lowers any priority to 20 or less, and a healthy host has more than 20.
FIRST_PRIORITY, HOLDER_BONUS, FAILED_CHECK_PENALTY = 120, 100, 200


def place(spec: Spec, _layer: Layer) -> tuple[str, ...]:
    """Return the edge hosts if the spec has a floating address."""
    return spec.hosts_of("edge") if spec.edge.vip else ()


def declare(_spec: Spec, _layer: Layer, _host: Host) -> Declaration:
    """Declare the VRRP and UDP traffic between peers, and require the local edge, which vip-watch checks."""
    peers = (Peer(VRRP_PROTOCOL, "VRRP adverts", "vrrp"), Peer(PEER_PORT, "who holds the address?", "udp"))
    return Declaration(needs=(Need("entry", scope="here"),), peers=peers)


def address_move_s(spec: Spec) -> float:
    """Return how many seconds pass between the holder's death and the moment when visitors reach the next holder."""
    announce = spec.edge.announce
    if announce and spec.edge.moved_by_provider:
        provider_delay_s = PROVIDER_CALL_DELAY_S + announce.takes_s
        return FAILOVER_S + provider_delay_s
    return FAILOVER_S


def outage(context: Context, loss: Loss) -> Outage:
    """Return the outage that the loss of edge hosts causes: the time to move the address, if any host is left."""
    if loss.surviving_hosts and not loss.missing_kinds:
        return Outage(address_move_s(context.spec), "the floating address moves")
    return Outage(UNTIL_REPAIRED, "no server holds the floating address")


def check(spec: Spec, _layer: Layer) -> tuple[Problem, ...]:
    """Reject an RTO that is shorter than the time to move the address through the provider."""
    move_s, promised_s = address_move_s(spec), spec.promises.rto_s
    if not spec.edge.moved_by_provider or len(spec.hosts_of("edge")) == 1 or move_s <= promised_s:
        return ()
    message = f"`rto` is {promised_s:g} s, but the site is down for up to {move_s:g} s when the address must move"
    hint = f"promise {move_s:g}s or more, or lower `announce.takes` if your provider moves the address faster"
    return (Problem(("promises", "rto"), message, hint),)


def has_own_uplink(spec: Spec) -> bool:
    """Return whether visitors may arrive on a different interface than traffic between the hosts."""
    return bool(spec.edge.interface) or IPv4Address(spec.edge.vip) not in spec.network


def drain_host(context: Context) -> Drain | None:
    """Return a drain that hands the address over; None if there is no other edge host.

    When keepalived stops, it sends an advert with priority 0, and a standby takes the address at once.
    """
    drain = Drain(("systemctl", "stop", UNIT), ("systemctl", "start", "--no-block", UNIT))
    return drain if len(context.peers) > 1 else None


def build(context: Context) -> tuple[Part, ...]:
    """Return the parts of one edge host."""
    settings_json = json.dumps(watch_settings(context), indent=2, sort_keys=True) + "\n"
    watch_unit_text = _render(context, "watch.service.j2")
    return (
        Package("keepalived"),
        File(INTERFACE_SCRIPT, _render(context, "interface.sh.j2"), mode=0o755),
        File(RELEASE_SCRIPT, _render(context, "release.sh.j2"), mode=0o755),
        File(CONFIG, _render(context, "keepalived.conf.j2"), mode=0o640, unit=UNIT, effect=Effect.RELOAD),
        systemd_drop_in(UNIT, _render(context, "keepalived.service.j2")),
        # The script writes `INTERFACE_FILE`, which `CONFIG` includes, and then has keepalived check both files.
        Unit(UNIT, verify=(INTERFACE_SCRIPT, "verify")),
        Package("python3"),
        # These changes restart vip-watch. They are declared as reloads, because that restart interrupts no visitor.
        code_digest_file(WATCH_UNIT, "keepalived", Effect.RELOAD),
        File(WATCH_SETTINGS_FILE, settings_json, unit=WATCH_UNIT, effect=Effect.RELOAD),
        File(f"/etc/systemd/system/{WATCH_UNIT}", watch_unit_text, unit=WATCH_UNIT, effect=Effect.RELOAD),
        Unit(WATCH_UNIT),
    )


def _render(context: Context, template: str) -> str:
    vip, rank = context.spec.edge.vip or "", context.peers.index(context.host)
    return render(
        __package__,
        template,
        host=context.host,
        others=[host for host in context.peers if host != context.host],
        vip=vip,
        router_id=router_id(vip),
        edge_unit=context.bindings_of(EdgeTerms)[0].offer.terms.unit,
        interface=context.spec.edge.interface,
        has_own_uplink=has_own_uplink(context.spec),
        advert_interval_s=ADVERT_INTERVAL_S,
        silent_adverts=SILENT_ADVERTS + STEP_ADVERTS * rank,
        arp_interval_s=arp_interval_s(rank),
        priority=priority(rank, len(context.peers)),
        holder_bonus=HOLDER_BONUS,
        failed_check_penalty=FAILED_CHECK_PENALTY,
        config=CONFIG,
        run_dir=RUN_DIR,
        run_name=RUN_DIR.rpartition("/")[2],
        interface_file=INTERFACE_FILE,
        interface_script=INTERFACE_SCRIPT,
        release_script=RELEASE_SCRIPT,
        watch_command=f"{NODE} keepalived {WATCH_SETTINGS_FILE}",
    )


def watch_settings(context: Context) -> dict[str, object]:
    """Return the settings of vip-watch; `VipWatchSettings` in `service/__main__.py` documents the keys."""
    terms = context.bindings_of(EdgeTerms)[0].offer.terms
    return {
        "folder": RUN_DIR,
        "vip": context.spec.edge.vip,
        "port": terms.live_port,
        "name": terms.live_name,
        "path": terms.live_path,
        "host": context.host.name,
        "hosts": {host.name: host.address for host in context.peers},
        "memory_s": PEER_MEMORY_S,
        "peer_port": PEER_PORT,
        "router": router_id(context.spec.edge.vip or ""),
        **({"apart": True} if has_own_uplink(context.spec) else {}),
        **({"moved_within_s": address_move_s(context.spec)} if context.spec.edge.moved_by_provider else {}),
    }


def priority(rank: int, host_count: int) -> int:
    """Return the VRRP priority of the host at ``rank`` in the order of succession (0 is the first).

    Priorities are unique: two standbys with the same one would take over together when the holder resigns.
    """
    # The steps are at most 30, and small enough that all priorities fit into a range of 100.
    return FIRST_PRIORITY - rank * min(30, 100 // host_count)


def arp_interval_s(rank: int) -> int:
    """Return the interval at which the host at ``rank`` announces the address while it is the holder."""
    return ARP_INTERVALS_S[min(rank, len(ARP_INTERVALS_S) - 1)]


def router_id(vip: str) -> int:
    """Return the VRRP router ID (1 to 255): the last octet of the address, so two clusters rarely share one."""
    return int(vip.rsplit(".", 1)[-1]) or 255
