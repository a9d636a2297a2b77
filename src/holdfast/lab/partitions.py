"""Frames dropped on the lab's bridge, invisible in the machines: nft text, and what its counters say."""

import json
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from ipaddress import IPv4Address, IPv4Network

from holdfast.lab import namespaces, topology
from holdfast.lab.computer import attempt, run
from holdfast.lab.plan import (
    LabError,
    LabPlan,
    MachinePlan,
    delayed_link_name,
    gateway,
    link_name,
    machine_of,
    network_of,
    public_link_name,
    short_hash,
)
from holdfast.lab.plan import table_name as lab_table
from holdfast.model.fault import Evidence
from holdfast.model.probes import Output

FORWARD, INPUT, OUTPUT = "forward", "input", "output"


@dataclass(frozen=True, slots=True)
class Rules:
    """Rules by chain, in their order: between machines, from a machine to this computer, and back."""

    forward: tuple[str, ...] = ()
    input: tuple[str, ...] = ()
    output: tuple[str, ...] = ()

    def __add__(self, more: "Rules") -> "Rules":
        return Rules(self.forward + more.forward, self.input + more.input, self.output + more.output)


@dataclass(frozen=True, slots=True)
class Cut:
    """One nft table that drops frames; its name follows from the lab and from what it drops.

    ``place``: the words before its commands, see `place_of`.
    """

    lab: str
    what: str
    rules: Rules = field(default_factory=Rules)
    place: tuple[str, ...] = ()

    @property
    def table(self) -> str:
        """The name of its table, of the family bridge."""
        return f"{fault_prefix(self.lab)}{short_hash(self.what)}"

    @property
    def inject(self) -> tuple[str, ...]:
        """The command that puts it in force, at once and as a whole."""
        return (*self.place, "nft", f"table bridge {self.table}\ndelete table bridge {self.table}\n{self._text()}")

    @property
    def tried(self) -> tuple[str, ...]:
        """The command that lets the kernel judge it, without putting it in force and without a trace."""
        # A table deleted and made again in one refused transaction is listed for a moment, as if it were in force.
        return (*self.place, "nft", "--check", self._text())

    @property
    def heal(self) -> tuple[str, ...]:
        """The command that removes it, whether it is there or not."""
        return (*self.place, "nft", f"table bridge {self.table}\ndelete table bridge {self.table}\n")

    @property
    def evidence(self) -> Evidence:
        """What shows that frames were really dropped."""
        return Evidence((*self.place, "nft", "-j", "list", "table", "bridge", self.table), frames_dropped)

    def _text(self) -> str:
        chains = ((FORWARD, self.rules.forward), (INPUT, self.rules.input), (OUTPUT, self.rules.output))
        return f"table bridge {self.table} {{\n{''.join(_chain(name, rules) for name, rules in chains if rules)}}}\n"


def place_of(plan: LabPlan) -> tuple[str, ...]:
    """The words before a command that works on the bridges of a lab."""
    return namespaces.at_provider(plan.name) if plan.plays_provider else ()


def fault_prefix(lab: str) -> str:
    """What the names of all fault tables of a lab begin with."""
    return f"{lab_table(lab)}_"


def remove_all(lab: str) -> list[str]:
    """Remove all fault tables of a lab; return a word for each. Raises LabError."""
    there = namespaces.at_cables(lab)
    # A kernel without tables for bridges has none of ours.
    found = fault_tables(lab, attempt([*there, "nft", "list", "tables", "bridge"]).stdout)
    for name in found:
        run([*there, "nft", "delete", "table", "bridge", name])
    return [f"dropped frames ({name})" for name in found]


def fault_tables(lab: str, listed: str) -> list[str]:
    """The fault tables of a lab out of what `nft list tables bridge` prints."""
    words = [line.split() for line in listed.splitlines()]
    return [each[2] for each in words if len(each) == 3 and each[2].startswith(fault_prefix(lab))]


def _chain(hook: str, rules: Iterable[str]) -> str:
    lines = "".join(f"    {rule}\n" for rule in rules)
    return f"  chain {hook} {{\n    type filter hook {hook} priority -200;\n{lines}  }}\n"


def frames_dropped(output: Output) -> str:
    """Return how many frames a table has dropped, as a sentence; "" for none."""
    if output.exit_code:
        return ""
    rules = [each["rule"]["expr"] for each in json.loads(output.stdout)["nftables"] if "rule" in each]
    dropped = sum(part["counter"]["packets"] for rule in rules for part in rule if "counter" in part)
    return f"{dropped:,} frames dropped" if dropped else ""


def cut(plan: LabPlan, directions: Sequence[tuple[str, str]]) -> Cut:
    """Drop frames from the first of each pair to the second. Raises LabError for a machine that is not there."""
    rules = Rules()
    for source, target in sorted(set(directions)):
        rules += _dropped(plan, source, target)
    return Cut(plan.name, f"cut {sorted(set(directions))}", rules, place_of(plan))


def _dropped(plan: LabPlan, source: str, target: str) -> Rules:
    if source and target:
        one, other = machine_of(plan, source), machine_of(plan, target)
        bridged = Rules(forward=(f"{_from(plan, one)} {_to(plan, other)} counter drop",))
        if plan.plays_provider:
            return bridged + _dropped_by_provider(plan, one, other)
        if network_of(plan, one) != network_of(plan, other):
            return _dropped_behind_router(plan, one, other)
        return bridged
    return _outward(plan, machine_of(plan, source)) if source else _inward(plan, machine_of(plan, target))


def _dropped_behind_router(plan: LabPlan, source: MachinePlan, target: MachinePlan) -> Rules:
    """A frame that comes from the router tells its sender only by the address, which may be a floating one."""
    floating = [each for each in plan.reserved if IPv4Address(each) in IPv4Network(network_of(plan, source))]
    senders = ", ".join((source.address, *floating))
    return Rules(output=(f"{_to(plan, target)} ip saddr {{ {senders} }} counter drop",))


def _dropped_by_provider(plan: LabPlan, source: MachinePlan, target: MachinePlan) -> Rules:
    """On its way to the router and from it: either end may use a floating address."""
    return Rules(
        input=(f"{_from(plan, source)} ip daddr {_addresses(plan, target)} counter drop",),
        output=(f"{_to(plan, target)} ip saddr {_addresses(plan, source)} counter drop",),
    )


def _outward(plan: LabPlan, *machines: MachinePlan, match: str = "") -> Rules:
    """Drop what machines send: to the others, and to this computer but for SSH."""
    drop = f"{_from(plan, *machines)} {match}counter drop"
    return Rules(forward=(drop,), input=(*(rule for each in machines for rule in _ssh_in(plan, each)), drop))


def _inward(plan: LabPlan, *machines: MachinePlan, match: str = "") -> Rules:
    drop = f"{_to(plan, *machines)} {match}counter drop"
    return Rules(forward=(drop,), output=(*(rule for each in machines for rule in _ssh_out(plan, each)), drop))


def silence(plan: LabPlan, host: str) -> Cut:
    """Drop everything that a machine sends and gets, our own SSH included."""
    machine = machine_of(plan, host)
    outward, inward = f"{_from(plan, machine)} counter drop", f"{_to(plan, machine)} counter drop"
    return Cut(plan.name, f"silence {host}", Rules((outward, inward), (outward,), (inward,)), place_of(plan))


def lose(plan: LabPlan, hosts: Sequence[str], percent: int) -> Cut:
    """Drop a share of what machines send and get; of what goes between two of them that share, not twice.

    Raises LabError for a share that is none.
    """
    if not 0 < percent <= 100:
        raise LabError(f"cannot lose {percent} % of all frames: from 1 to 100")
    machines = [machine_of(plan, host) for host in hosts]
    share = f"numgen random mod 100 < {percent} "
    sent, got = _outward(plan, *machines, match=share), _inward(plan, *machines, match=share)
    from_others = tuple(f"iifname != {_links(plan, *machines)} {rule}" for rule in got.forward)
    rules = Rules(sent.forward + from_others, sent.input, got.output)
    return Cut(plan.name, f"lose {sorted(hosts)} {percent}", rules, place_of(plan))


def _ssh_in(plan: LabPlan, machine: MachinePlan) -> tuple[str, str]:
    """Answers to our SSH, and what says where the machine's own address is; never any other address."""
    origin, (here, router) = _addresses(plan, machine), _operator_and_router(plan, machine)
    link = _from(plan, machine)
    return (
        f"{link} ip saddr {origin} ip daddr {here} tcp sport 22 accept",
        f"{link} arp saddr ip {origin} arp daddr ip {router} accept",
    )


def _ssh_out(plan: LabPlan, machine: MachinePlan) -> tuple[str, str]:
    target, (here, router) = _addresses(plan, machine), _operator_and_router(plan, machine)
    link = _to(plan, machine)
    return (
        f"{link} ip saddr {here} ip daddr {target} tcp dport 22 accept",
        f"{link} arp saddr ip {router} arp daddr ip {target} accept",
    )


def _addresses(plan: LabPlan, machine: MachinePlan) -> str:
    return f"{{ {', '.join(topology.addresses_of(plan, machine))} }}" if plan.plays_provider else machine.address


def _operator_and_router(plan: LabPlan, machine: MachinePlan) -> tuple[str, str]:
    """Where our SSH comes from, and the machine's neighbour that hands it on."""
    if plan.plays_provider:
        return topology.OUTSIDE, topology.cards(plan, machine)[0].gateway
    here = gateway(plan, network_of(plan, machine))
    return here, here


def _from(plan: LabPlan, *machines: MachinePlan) -> str:
    return f"iifname {_links(plan, *machines)}"


def _to(plan: LabPlan, *machines: MachinePlan) -> str:
    return f"oifname {_links(plan, *machines)}"


def _links(plan: LabPlan, *machines: MachinePlan) -> str:
    """All plugs that a machine may have in a bridge: its cables, or the end of a slow one (`slow_link`)."""
    names = (link_name, delayed_link_name, *((public_link_name,) if plan.plays_provider else ()))
    ends = (name(plan.name, each.name) for each in machines for name in names)
    return "{ " + ", ".join(f'"{end}"' for end in ends) + " }"
