"""Holdfast's nftables tables: all incoming traffic is dropped except SSH and the *flows* of the design.

A flow is a connection that some member (a component on one host) needs.
"""

import re
from dataclasses import replace
from functools import partial

from holdfast.config.options.folders import builder_id
from holdfast.config.sources.recipe import BUILD_TABLE
from holdfast.config.spec import Spec
from holdfast.core.contract.context import FIREWALL_TABLES, TUNNEL_INTERFACE, Context, Flow
from holdfast.core.contract.egress import EgressRules, connection_mark
from holdfast.core.contract.parts import Effect, File, Package, Part, Step, Unit, User, running_unit
from holdfast.core.contract.templates import render
from holdfast.engines.system.firewall.lockout import lockout_parts
from holdfast.engines.system.firewall.readings import RELOADED_MARKER

UNIT = "holdfast-firewall.service"
INCOMING_RULES, DUPLICATION_RULES = "/etc/holdfast/firewall.nft", "/etc/holdfast/twice.nft"
OUTGOING_RULES, OUTGOING_TABLE = "/etc/holdfast/outgoing.nft", "holdfast_outgoing"
NFT = "/usr/sbin/nft"
RULES_CHECK_SCRIPT = "/usr/local/lib/holdfast/firewall-in-force"
REPAIR_SCRIPT, REPAIR_UNIT = "/usr/local/lib/holdfast/firewall-repair", "holdfast-firewall-repair"
COMMENT_MAX_BYTES = 127
# Some flows send packets up to this size twice, to mask packet loss. The size covers the heartbeats, votes and log
# entries of a consensus protocol, but not its snapshots.
SMALL_PACKET_BYTES = 1000
VRRP_PROTOCOL_NUMBER = 112
# Matches double quotes, backslashes, and everything that is not printable ASCII.
_INVALID_IN_COMMENT = re.compile(r"[^ !#-\[\]-~]+")


# Renders a template with the paths of the rules, which the units and scripts share.
_render_with_paths = partial(
    render, __package__, nft=NFT, rules=INCOMING_RULES, twice=DUPLICATION_RULES, outgoing=OUTGOING_RULES
)


def build(context: Context) -> tuple[Part, ...]:
    """Return the rules of one host and the unit that loads them before the network comes up."""
    return (
        Package("nftables"),
        # Create the users that the outgoing rules name, because nft refuses a rule whose user does not exist yet.
        *(allowance.untrusted.user for allowance in context.egress.allowed),
        *_trusted_users(context),
        _file_with_reload(INCOMING_RULES, render_incoming_table(context)),
        _file_with_reload(DUPLICATION_RULES, render_duplication_table(context)),
        _file_with_reload(OUTGOING_RULES, render_outgoing_table(context)),
        _file_with_reload(f"/etc/systemd/system/{UNIT}", _render_with_paths("firewall.service.j2")),
        File("/etc/systemd/system/nftables.service.d/holdfast.conf", _render_with_paths("nftables.conf.j2")),
        Unit(UNIT, verify=(NFT, "--check", "--file", INCOMING_RULES)),
        *_outgoing_load_steps(context),
        File(RULES_CHECK_SCRIPT, _render_with_paths("in_force.sh.j2"), mode=0o755),
        # The unit stays "active" if someone flushes all tables or adds a rule, so check the kernel.
        Step("load the table", ("systemctl", "restart", UNIT), unless=(RULES_CHECK_SCRIPT,)),
        *_repair_parts(),
        *lockout_parts(context),
    )


def _file_with_reload(path: str, content: str) -> File:
    # A reload has the same result as a restart, but leaves no moment in which the host has no rules.
    return File(path, content, unit=UNIT, effect=Effect.RELOAD)


def _repair_parts() -> tuple[Part, ...]:
    """Return the script that reloads flushed tables, and the socket unit that runs it on any change of the rules."""
    script = _render_with_paths(
        "repair.sh.j2", unit=UNIT, outgoing_table=OUTGOING_TABLE, more=FIREWALL_TABLES, reloaded=RELOADED_MARKER
    )
    service = render(__package__, "repair.service.j2", unit=UNIT, program=REPAIR_SCRIPT)
    return (
        File(REPAIR_SCRIPT, script, mode=0o755),
        File(f"/etc/systemd/system/{REPAIR_UNIT}.service", service),
        *running_unit(f"{REPAIR_UNIT}.socket", render(__package__, "repair.socket.j2")),
    )


def _trusted_users(context: Context) -> tuple[User, ...]:
    """Return the users that may connect to unauthenticated services.

    They are created here, because the rules name them before their engines' packages are installed.
    """
    untrusted_names = {allowance.untrusted.user.name for allowance in context.egress.allowed}
    trusted_names = {name for port in context.egress.unauthenticated for name in port.users}
    return tuple(User(name) for name in sorted(trusted_names - untrusted_names))


def render_incoming_table(context: Context) -> str:
    """Return one host's table for incoming traffic, in nft syntax."""
    incoming_flows = sorted(
        {flow for flow in context.flows if flow.source != context.host.name and not _is_ssh(context.spec, flow)},
        key=lambda flow: (flow.source, flow.protocol, flow.port, flow.reason),
    )
    sites = context.spec.sites or (context.spec,)
    return render(
        __package__,
        "firewall.nft.j2",
        ssh_port=context.spec.ssh.port,
        members=[host.address for host in context.spec.hosts],
        others=[host.address for host in context.spec.hosts if host.name != context.host.name],
        tunnel=TUNNEL_INTERFACE,
        tunnelled=[str(site.network) for site in sites] if context.spec.wireguard else [],
        flows=[flow_rule for flow in incoming_flows for flow_rule in format_flow_rules(context.spec, flow)],
    )


def render_duplication_table(context: Context) -> str:
    """Return the table, in nft syntax, that masks packet loss by duplicating the small packets of some flows."""
    duplicated_flows = [flow for flow in context.flows if flow.twice]
    peer_addresses = [host.address for host in context.spec.hosts if host.name != context.host.name]
    return render(
        __package__,
        "twice.nft.j2",
        members=peer_addresses,
        ports=sorted({flow.port for flow in duplicated_flows if not flow.sender}),
        senders=sorted({(flow.sender, flow.port) for flow in duplicated_flows if flow.sender}),
        small_bytes=SMALL_PACKET_BYTES,
    )


def render_outgoing_table(context: Context) -> str:
    """Return the table that restricts the outgoing connections of one host's programs, in nft syntax."""
    return _render_egress(context.spec, OUTGOING_TABLE, context.egress)


def render_build_table(context: Context, layer: str) -> str | None:
    """Return the table that restricts a layer's builds; None if this host does not run the layer.

    A build comes before the apply, so the outgoing table may not know the layer yet, and its user may not exist.
    """
    allowed = tuple(each for each in context.egress.allowed if each.untrusted.layer == layer)
    rules = replace(context.egress, allowed=allowed, unauthenticated=())
    return (
        _render_egress(context.spec, BUILD_TABLE, rules, builder_id(context.spec.layers[layer])) if allowed else None
    )


def _render_egress(spec: Spec, table: str, rules: EgressRules, builder: int | None = None) -> str:
    user_names = (allowance.untrusted.user.name for allowance in rules.allowed)
    marks = {name: connection_mark(name) for name in user_names}
    values = {"table": table, "rules": rules, "members": _trusted_addresses(spec), "marks": marks}
    return render(__package__, "outgoing.nft.j2", builder=builder, **values)


def _trusted_addresses(spec: Spec) -> list[str]:
    """Return the addresses of the cluster's hosts and the floating addresses, at both sites.

    If the cluster uses a WireGuard tunnel, the hosts' public addresses are not among them.
    """
    addresses: list[str | None] = []
    sites = (spec, spec.other_site) if spec.other_site else (spec,)
    for site in sites:
        addresses += (*(host.address for host in site.hosts), site.edge.vip)
        addresses += (host.public for host in site.hosts if not spec.wireguard)
    return list(dict.fromkeys(filter(None, addresses)))


def _outgoing_load_steps(context: Context) -> tuple[Part, ...]:
    """Return the step that loads the outgoing table if the kernel lacks it; no step if no user is restricted."""
    loaded_check = (NFT, "list", "table", "inet", OUTGOING_TABLE)
    load_step = Step("keep applications apart", ("systemctl", "reload", UNIT), unless=loaded_check)
    return (load_step,) if context.egress.allowed else ()


def _is_ssh(spec: Spec, flow: Flow) -> bool:
    # The table always admits SSH, regardless of the flows.
    return not flow.source and flow.protocol == "tcp" and flow.port == spec.ssh.port


def format_flow_rules(spec: Spec, flow: Flow) -> tuple[str, ...]:
    """Return the rules that accept a flow: one per source network, or a single rule if the flow lists no networks."""
    host = spec.host(flow.source) if flow.source else None
    host_match = f"ip saddr {host.public if flow.outside else host.address} " if host else ""
    traffic = (
        f"ip protocol {VRRP_PROTOCOL_NUMBER}" if flow.protocol == "vrrp" else f"{flow.protocol} dport {flow.port}"
    )
    rule = f'{host_match}{traffic} accept comment "{sanitize_comment(flow.reason)}"'
    if not flow.networks:
        return (rule,)
    return tuple(f"{'ip6' if ':' in network else 'ip'} saddr {network} {rule}" for network in flow.networks)


def sanitize_comment(reason: str) -> str:
    """Return a text that nft accepts between double quotes: printable, without quotes, at most 127 bytes."""
    return _INVALID_IN_COMMENT.sub("'", reason)[:COMMENT_MAX_BYTES]
