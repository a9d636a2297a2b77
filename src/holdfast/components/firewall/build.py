"""One nftables table of our own: everything is dropped but SSH and the flows of the design."""

import re
from zlib import crc32

from holdfast.components.firewall.lockout import lockout_parts
from holdfast.components.firewall.readings import RELOADED
from holdfast.model.component import FIREWALL_TABLES, TUNNEL, Context, Flow
from holdfast.model.parts import Effect, File, Package, Part, Step, Unit, User, running_unit
from holdfast.model.spec import Spec
from holdfast.model.templates import render

UNIT = "holdfast-firewall.service"
RULES, TWICE = "/etc/holdfast/firewall.nft", "/etc/holdfast/twice.nft"
OUTGOING, OUTGOING_TABLE = "/etc/holdfast/outgoing.nft", "holdfast_outgoing"
NFT = "/usr/sbin/nft"
IN_FORCE = "/usr/local/lib/holdfast/firewall-in-force"
REPAIR, REPAIR_UNIT = "/usr/local/lib/holdfast/firewall-repair", "holdfast-firewall-repair"
COMMENT_MAX_BYTES = 127
# A heartbeat, a vote or an entry of the log; not a snapshot.
SMALL_BYTES = 1000
_UNPRINTABLE = re.compile(r"[^ !#-\[\]-~]+")


def build(context: Context) -> tuple[Part, ...]:
    """Return the rules of one host and the unit that loads them before the network comes up."""
    return (
        Package("nftables"),
        # The rules name them, so they are there before.
        *(each.untrusted.user for each in context.outgoing.reaches),
        *_trusted(context),
        File(RULES, rules(context), unit=UNIT, effect=Effect.RELOAD),
        File(TWICE, said_twice(context), unit=UNIT, effect=Effect.RELOAD),
        File(OUTGOING, outgoing(context), unit=UNIT, effect=Effect.RELOAD),
        File(
            f"/etc/systemd/system/{UNIT}",
            render(__package__, "firewall.service.j2", nft=NFT, rules=RULES, twice=TWICE, outgoing=OUTGOING),
            unit=UNIT,
            # Loading the same table again is what a restart would do, without a moment unprotected.
            effect=Effect.RELOAD,
        ),
        File(
            "/etc/systemd/system/nftables.service.d/holdfast.conf",
            render(__package__, "nftables.conf.j2", nft=NFT, rules=RULES, outgoing=OUTGOING),
        ),
        Unit(UNIT, verify=(NFT, "--check", "--file", RULES)),
        *_outgoing_loaded(context),
        File(IN_FORCE, render(__package__, "in_force.sh.j2", nft=NFT, rules=RULES), mode=0o755),
        # The unit stays "active" when somebody flushes all tables or adds a rule: ask the kernel.
        Step("load the table", ("systemctl", "restart", UNIT), unless=(IN_FORCE,)),
        *_repair(),
        *lockout_parts(context),
    )


def _repair() -> tuple[Part, ...]:
    """Return the script that reloads flushed tables, and the socket that starts it whenever rules change."""
    paths = {"rules": RULES, "twice": TWICE, "outgoing": OUTGOING, "more": FIREWALL_TABLES, "reloaded": RELOADED}
    script = render(__package__, "repair.sh.j2", nft=NFT, unit=UNIT, outgoing_table=OUTGOING_TABLE, **paths)
    service = render(__package__, "repair.service.j2", unit=UNIT, program=REPAIR)
    return (
        File(REPAIR, script, mode=0o755),
        File(f"/etc/systemd/system/{REPAIR_UNIT}.service", service),
        *running_unit(f"{REPAIR_UNIT}.socket", render(__package__, "repair.socket.j2")),
    )


def _trusted(context: Context) -> tuple[User, ...]:
    """Return the users of engines that are installed later, and whom ports believe."""
    untrusted = {each.untrusted.user.name for each in context.outgoing.reaches}
    found = {name for each in context.outgoing.trusting for name in each.users}
    return tuple(User(name) for name in sorted(found - untrusted))


def rules(context: Context) -> str:
    """Return the table of one host as nft reads it."""
    incoming = sorted(
        {flow for flow in context.flows if flow.source != context.host.name and not _is_ssh(context.spec, flow)},
        key=lambda flow: (flow.source, flow.protocol, flow.port, flow.reason),
    )
    return render(
        __package__,
        "firewall.nft.j2",
        ssh_port=context.spec.ssh.port,
        members=[host.address for host in context.spec.hosts],
        others=[host.address for host in context.spec.hosts if host.name != context.host.name],
        tunnel=TUNNEL,
        tunnelled=[str(each.network) for each in context.spec.sites or (context.spec,) if context.spec.wireguard],
        flows=[each for flow in incoming for each in rules_of(context.spec, flow)],
    )


def said_twice(context: Context) -> str:
    """Return the table that sends small packets of some flows of one host a second time, as nft reads it."""
    twice = [flow for flow in context.flows if flow.twice]
    members = [host.address for host in context.spec.hosts if host.name != context.host.name]
    return render(
        __package__,
        "twice.nft.j2",
        members=members,
        ports=sorted({flow.port for flow in twice if not flow.sender}),
        senders=sorted({(flow.sender, flow.port) for flow in twice if flow.sender}),
        small_bytes=SMALL_BYTES,
    )


def outgoing(context: Context) -> str:
    """Return the table of what programs on one host may connect to, as nft reads it."""
    rules = context.outgoing
    return render(
        __package__,
        "outgoing.nft.j2",
        table=OUTGOING_TABLE,
        rules=rules,
        members=_addresses(context.spec),
        # What each connection is marked by that an untrusted program began; the same after every change of the file.
        marks={each.untrusted.user.name: crc32(each.untrusted.user.name.encode()) for each in rules.reaches},
    )


def _addresses(spec: Spec) -> list[str]:
    """Return the addresses of both sites at which a host believes another one. With a tunnel, no public one is."""
    found: list[str | None] = []
    for site in (spec, spec.other) if spec.other else (spec,):
        found += (*(host.address for host in site.hosts), site.entry.vip)
        found += (host.public for host in site.hosts if not spec.wireguard)
    return list(dict.fromkeys(filter(None, found)))


def _outgoing_loaded(context: Context) -> tuple[Part, ...]:
    loaded = (NFT, "list", "table", "inet", OUTGOING_TABLE)
    load = Step("keep applications apart", ("systemctl", "reload", UNIT), unless=loaded)
    return (load,) if context.outgoing.reaches else ()


def _is_ssh(spec: Spec, flow: Flow) -> bool:
    # The table lets SSH in whatever the flows say.
    return not flow.source and flow.protocol == "tcp" and flow.port == spec.ssh.port


def rule(spec: Spec, flow: Flow) -> str:
    """Return the rule that lets one flow in, with its reason."""
    host = spec.host(flow.source) if flow.source else None
    source = f"ip saddr {host.public if flow.outside else host.address} " if host else ""
    traffic = "ip protocol 112" if flow.protocol == "vrrp" else f"{flow.protocol} dport {flow.port}"
    return f'{source}{traffic} accept comment "{comment(flow.reason)}"'


def rules_of(spec: Spec, flow: Flow) -> tuple[str, ...]:
    """Return the rules of a flow: one for each network that it is limited to, or just one."""
    sources = [f"{'ip6' if ':' in each else 'ip'} saddr {each} " for each in flow.networks] or [""]
    return tuple(source + rule(spec, flow) for source in sources)


def comment(reason: str) -> str:
    """Return a text that nft accepts between double quotes: printable, without quotes, at most 127 bytes."""
    return _UNPRINTABLE.sub("'", reason)[:COMMENT_MAX_BYTES]
