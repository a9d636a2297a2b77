"""Drop frames on the lab's bridge, invisibly to the machines: build the nft rules and read their counters."""

import json
from collections.abc import Iterable, Sequence
from dataclasses import asdict, dataclass
from ipaddress import IPv4Address, IPv4Network

from holdfast.core.contract.hooks.faults import Evidence
from holdfast.core.contract.probes import Output
from holdfast.testing.lab import namespaces, topology
from holdfast.testing.lab.computer import run, run_unchecked
from holdfast.testing.lab.plan import (
    LabError,
    LabPlan,
    MachinePlan,
    delayed_link_name,
    find_machine,
    find_network,
    gateway,
    link_name,
    public_link_name,
    short_hash,
)
from holdfast.testing.lab.plan import table_name as lab_table


@dataclass(frozen=True, slots=True)
class Rules:
    """Ordered nft rules for three chains.

    ``forward`` sees the frames between machines, ``input`` those from a machine to this computer, and ``output``
    those from this computer to a machine.
    """

    forward: tuple[str, ...] = ()
    input: tuple[str, ...] = ()
    output: tuple[str, ...] = ()

    def __add__(self, other: "Rules") -> "Rules":
        return Rules(self.forward + other.forward, self.input + other.input, self.output + other.output)


@dataclass(frozen=True, slots=True)
class DropTable:
    """An nft table that drops frames. Its name is derived from ``lab`` and ``description``.

    ``argv_prefix`` is put before each of its commands; see `bridge_prefix`.
    """

    lab: str
    description: str
    rules: Rules
    argv_prefix: tuple[str, ...] = ()

    @property
    def table(self) -> str:
        """The name of the table, in the bridge family."""
        return f"{fault_prefix(self.lab)}{short_hash(self.description)}"

    @property
    def inject(self) -> tuple[str, ...]:
        """The command that installs the table atomically."""
        return (*self.argv_prefix, "nft", self._render_removal() + self._render_table())

    @property
    def check_argv(self) -> tuple[str, ...]:
        """The command that asks the kernel to validate the table, without any side effect."""
        # Unlike `inject`, do not delete the table first: even with --check, the kernel would briefly list it as
        # active.
        return (*self.argv_prefix, "nft", "--check", self._render_table())

    @property
    def heal(self) -> tuple[str, ...]:
        """The command that removes the table. It also succeeds if the table does not exist."""
        return (*self.argv_prefix, "nft", self._render_removal())

    @property
    def evidence(self) -> Evidence:
        """The check that frames were actually dropped."""
        return Evidence(
            (*self.argv_prefix, "nft", "-j", "list", "table", "bridge", self.table), describe_dropped_frames
        )

    def _render_removal(self) -> str:
        # Declaring the table first keeps the deletion from failing if the table does not exist.
        return f"table bridge {self.table}\ndelete table bridge {self.table}\n"

    def _render_table(self) -> str:
        rendered_chains = "".join(_render_chain(name, rules) for name, rules in asdict(self.rules).items() if rules)
        return f"table bridge {self.table} {{\n{rendered_chains}}}\n"


def bridge_prefix(plan: LabPlan) -> tuple[str, ...]:
    """Return the argv prefix for commands on a lab's bridges."""
    return namespaces.provider_prefix(plan.name) if plan.simulates_provider else ()


def fault_prefix(lab: str) -> str:
    """Return the common name prefix of a lab's fault tables, which are the nft tables that `DropTable` installs."""
    return f"{lab_table(lab)}_"


def remove_all(lab: str) -> list[str]:
    """Remove all fault tables of a lab, and return a description of each fault undone. Raises LabError."""
    namespace_prefix = namespaces.links_prefix(lab)
    # This fails on a kernel without bridge tables, which then has no fault tables either.
    tables = parse_fault_tables(lab, run_unchecked([*namespace_prefix, "nft", "list", "tables", "bridge"]).stdout)
    for name in tables:
        run([*namespace_prefix, "nft", "delete", "table", "bridge", name])
    return [f"dropped frames ({name})" for name in tables]


def parse_fault_tables(lab: str, listing: str) -> list[str]:
    """Return the names of a lab's fault tables in the output of `nft list tables bridge`."""
    rows = [line.split() for line in listing.splitlines()]
    # Each line reads "table bridge NAME".
    return [fields[2] for fields in rows if len(fields) == 3 and fields[2].startswith(fault_prefix(lab))]


def _render_chain(hook: str, rules: Iterable[str]) -> str:
    lines = "".join(f"    {rule}\n" for rule in rules)
    return f"  chain {hook} {{\n    type filter hook {hook} priority -200;\n{lines}  }}\n"


def describe_dropped_frames(listing: Output) -> str:
    """Return a sentence with the number of frames that a table has dropped, or "" if there were none."""
    if listing.exit_code:
        return ""
    rules = [entry["rule"]["expr"] for entry in json.loads(listing.stdout)["nftables"] if "rule" in entry]
    dropped = sum(statement["counter"]["packets"] for rule in rules for statement in rule if "counter" in statement)
    return f"{dropped:,} frames dropped" if dropped else ""


def cut_links(plan: LabPlan, directions: Sequence[tuple[str, str]]) -> DropTable:
    """Return a table that drops frames from the first host of each pair to the second.

    In a pair, "" stands for all other hosts and clients. Raises LabError for an unknown machine.
    """
    rules = Rules()
    for source, target in sorted(set(directions)):
        rules += _drop_rules(plan, source, target)
    return DropTable(plan.name, f"cut {sorted(set(directions))}", rules, bridge_prefix(plan))


def _drop_rules(plan: LabPlan, source: str, target: str) -> Rules:
    if not source:
        return _inbound_drop_rules(plan, find_machine(plan, target))
    if not target:
        return _outbound_drop_rules(plan, find_machine(plan, source))
    sender, receiver = find_machine(plan, source), find_machine(plan, target)
    bridge_rules = Rules(forward=(f"{_match_from(plan, sender)} {_match_to(plan, receiver)} counter drop",))
    if plan.simulates_provider:
        return bridge_rules + _provider_drop_rules(plan, sender, receiver)
    if find_network(plan, sender) != find_network(plan, receiver):
        return _router_drop_rules(plan, sender, receiver)
    return bridge_rules


def _router_drop_rules(plan: LabPlan, sender: MachinePlan, receiver: MachinePlan) -> Rules:
    """Drop the frames that are routed from ``sender`` to ``receiver`` at another site.

    A routed frame no longer arrives on the sender's bridge port, so only its source address identifies the sender.
    The sender may use a floating address, so the rule also matches the floating addresses of the sender's site.
    """
    floating_addresses = [
        address for address in plan.reserved if IPv4Address(address) in IPv4Network(find_network(plan, sender))
    ]
    sender_addresses = ", ".join((sender.address, *floating_addresses))
    return Rules(output=(f"{_match_to(plan, receiver)} ip saddr {{ {sender_addresses} }} counter drop",))


def _provider_drop_rules(plan: LabPlan, sender: MachinePlan, receiver: MachinePlan) -> Rules:
    """Drop the frames that pass through the provider's router from ``sender`` to ``receiver``.

    The input rule matches the sender's bridge port and the receiver's fixed addresses, so it misses frames to a
    floating address. The output rule matches the receiver's bridge port and the sender's fixed addresses, so it
    misses frames from a floating address. Both rules are therefore needed.
    """
    return Rules(
        input=(f"{_match_from(plan, sender)} ip daddr {_addresses(plan, receiver)} counter drop",),
        output=(f"{_match_to(plan, receiver)} ip saddr {_addresses(plan, sender)} counter drop",),
    )


def _outbound_drop_rules(plan: LabPlan, *machines: MachinePlan, match: str = "") -> Rules:
    """Drop the frames that ``machines`` send to any machine or to this computer, except for the operator's SSH.

    ``match`` is a further nft condition that a frame must meet to be dropped. It must end with a space.
    """
    drop = f"{_match_from(plan, *machines)} {match}counter drop"
    ssh_rules = (rule for machine in machines for rule in _ssh_input_rules(plan, machine))
    return Rules(forward=(drop,), input=(*ssh_rules, drop))


def _inbound_drop_rules(plan: LabPlan, *machines: MachinePlan, match: str = "") -> Rules:
    drop = f"{_match_to(plan, *machines)} {match}counter drop"
    ssh_rules = (rule for machine in machines for rule in _ssh_output_rules(plan, machine))
    return Rules(forward=(drop,), output=(*ssh_rules, drop))


def drop_all_frames(plan: LabPlan, host: str) -> DropTable:
    """Drop all frames to and from a machine, including the operator's SSH."""
    machine = find_machine(plan, host)
    drop_sent = f"{_match_from(plan, machine)} counter drop"
    drop_received = f"{_match_to(plan, machine)} counter drop"
    rules = Rules(forward=(drop_sent, drop_received), input=(drop_sent,), output=(drop_received,))
    return DropTable(plan.name, f"silence {host}", rules, bridge_prefix(plan))


def drop_random_frames(plan: LabPlan, hosts: Sequence[str], percent: int) -> DropTable:
    """Drop ``percent`` of the frames to and from ``hosts``. Raises LabError unless ``percent`` is from 1 to 100.

    A frame from one of these hosts to another is subject to only one rule, so that it is dropped with the same
    probability as any other frame.
    """
    if not 0 < percent <= 100:
        raise LabError(f"cannot drop {percent} % of all frames: the percentage must be from 1 to 100")
    machines = [find_machine(plan, host) for host in hosts]
    random_match = f"numgen random mod 100 < {percent} "
    outbound_rules = _outbound_drop_rules(plan, *machines, match=random_match)
    inbound_rules = _inbound_drop_rules(plan, *machines, match=random_match)
    from_others = tuple(f"iifname != {_link_set(plan, *machines)} {rule}" for rule in inbound_rules.forward)
    rules = Rules(outbound_rules.forward + from_others, outbound_rules.input, inbound_rules.output)
    return DropTable(plan.name, f"lose {sorted(hosts)} {percent}", rules, bridge_prefix(plan))


def _ssh_input_rules(plan: LabPlan, machine: MachinePlan) -> tuple[str, str]:
    """Accept a machine's replies to the operator's SSH, and the ARP frames that those replies need.

    The rules match only the machine's own addresses, not a floating one.
    """
    operator, router = _operator_and_router(plan, machine)
    addresses, link = _addresses(plan, machine), _match_from(plan, machine)
    return (
        f"{link} ip saddr {addresses} ip daddr {operator} tcp sport 22 accept",
        f"{link} arp saddr ip {addresses} arp daddr ip {router} accept",
    )


def _ssh_output_rules(plan: LabPlan, machine: MachinePlan) -> tuple[str, str]:
    operator, router = _operator_and_router(plan, machine)
    addresses, link = _addresses(plan, machine), _match_to(plan, machine)
    return (
        f"{link} ip saddr {operator} ip daddr {addresses} tcp dport 22 accept",
        f"{link} arp saddr ip {router} arp daddr ip {addresses} accept",
    )


def _addresses(plan: LabPlan, machine: MachinePlan) -> str:
    """Return a machine's own addresses in nft syntax."""
    if plan.simulates_provider:
        return "{ " + ", ".join(topology.addresses_of(plan, machine)) + " }"
    return machine.address


def _operator_and_router(plan: LabPlan, machine: MachinePlan) -> tuple[str, str]:
    """Return the source address of the operator's SSH, and the machine's next hop towards it."""
    if plan.simulates_provider:
        return topology.OUTSIDE_ADDRESS, topology.machine_interfaces(plan, machine)[0].gateway
    operator = gateway(plan, find_network(plan, machine))
    return operator, operator


def _match_from(plan: LabPlan, *machines: MachinePlan) -> str:
    return f"iifname {_link_set(plan, *machines)}"


def _match_to(plan: LabPlan, *machines: MachinePlan) -> str:
    return f"oifname {_link_set(plan, *machines)}"


def _link_set(plan: LabPlan, *machines: MachinePlan) -> str:
    """Return the nft set of all bridge ports that the machines may use, including those of `slow_link`."""
    name_functions = [link_name, delayed_link_name]
    if plan.simulates_provider:
        name_functions.append(public_link_name)
    links = (make_name(plan.name, machine.name) for machine in machines for make_name in name_functions)
    return "{ " + ", ".join(f'"{link}"' for link in links) + " }"
