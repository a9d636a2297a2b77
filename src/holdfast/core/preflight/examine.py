"""Run a preflight, the check of new servers: collect the facts of each, and test the network paths between them."""

import asyncio
import secrets
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Iterator, Mapping
from contextlib import AsyncExitStack, aclosing
from dataclasses import dataclass, field
from pathlib import Path
from typing import TypeVar

from holdfast.common.domains import is_wildcard
from holdfast.common.finding import Finding
from holdfast.config.spec import Spec
from holdfast.core import agent
from holdfast.core.agent import Data
from holdfast.core.contract.parts import Package
from holdfast.core.design.design import Design
from holdfast.core.design.layout import data_folders_of
from holdfast.core.fleet import Fleet, claimed_units_and_ports, run_on_hosts
from holdfast.core.preflight import addresses, machine, network, system
from holdfast.core.preflight.findings import Check, Preflight, merge_obstacles, refusal, warning
from holdfast.core.preflight.service.echo import ECHO, EchoRequest
from holdfast.core.preflight.service.facts import FACTS, FactsRequest
from holdfast.core.preflight.service.identity import IDENTITY, IdentityRequest
from holdfast.core.preflight.service.reach import REACH, Prober, ReachRequest
from holdfast.core.preflight.types import Connectivity, Echo, Identity, Inspection, PreflightFacts, Target
from holdfast.core.service.protocol import Helper, RequestT
from holdfast.host import records
from holdfast.ssh.connection import Wire, WireError

T = TypeVar("T")
# Only a hung server takes this long, because each command on the server has a shorter timeout.
TIMEOUT_S = 900.0
# The attempts to reach the public ports are kept short, as the operator's computer may be blocked on purpose.
PUBLIC_TRIES, PUBLIC_TRY_TIMEOUT_S = 2, 1.5


async def examine(
    design: Design, fleet: Fleet, vault: str, is_first_apply: bool, skipped_addresses: tuple[str, ...] = ()
) -> Preflight:
    """Examine the hosts that are not set up yet, without changing them or leaving anything behind.

    - ``vault``: the ID of the cluster's vault (its store of secrets). Every host that is set up records this ID.
    - ``is_first_apply``: true if the cluster has never run, so none of its hosts can hold the floating address.
    - ``skipped_addresses``: addresses that this computer must not connect to.
    """
    return await _Examination(design, fleet, skipped_addresses).run(vault, is_first_apply)


def build_inspection(design: Design, host: str) -> Inspection:
    """Return the request for the facts of a new host."""
    spec, host_spec = design.spec, design.spec.host(host)
    parts = (part for member in design.members_on(host) for part in design.parts[member] if isinstance(part, Package))
    data_folders = (Path(folder) for member in design.members_on(host) for folder in data_folders_of(design, member))
    return Inspection(
        packages=tuple(sorted({part.name for part in parts if not part.physical_only})),
        paths=tuple(machine.REQUIRED_FREE),
        public_paths=tuple(machine.REQUIRED_MODES),
        time_servers=spec.time_servers,
        addresses=tuple(filter(None, (host_spec.address, spec.at(host_spec.site).edge.vip))),
        names=tuple(name for name in spec.domains if spec.edge.acme and not is_wildcard(name)),
        # Cut each path to its first three levels, such as /var/lib/etcd, to find other clusters' data there too.
        data_folders=tuple(sorted({str(Path(*folder.parts[:4])) for folder in data_folders})),
        **claimed_units_and_ports(design, host),
    )


def judge_hosts(
    design: Design, identities: Mapping[str, Identity], facts: Mapping[str, PreflightFacts], is_first_apply: bool
) -> Iterator[Finding]:
    """Yield the problems of new hosts, given their facts and the identities of all hosts."""
    yield from addresses.check_clones(identities)
    yield from addresses.check_architectures(identities)
    for site in design.spec.by_site:
        yield from network.check_mtus(site, identities)
        for host in (site_host for site_host in site.hosts if site_host.name in facts):
            name = host.name
            yield from machine.check_machine(design, name, facts[name])
            yield from addresses.check_host_addresses(site, host, identities, facts[name])
            yield from addresses.check_domains(design.spec, name, facts[name])
            if name in site.hosts_of("edge"):
                yield from addresses.check_vip_interface(site, name, identities[name])
            if is_first_apply:
                yield from addresses.check_vip_unused(site, name, identities[name], facts[name])


@dataclass
class _Examination:
    """A preflight in progress. If a request to a host fails, a warning replaces the checks that need its answer."""

    design: Design
    fleet: Fleet
    skipped_addresses: tuple[str, ...]
    findings: list[Finding] = field(default_factory=list)
    token: str = field(default_factory=lambda: secrets.token_hex(8))

    async def run(self, vault: str, is_first_apply: bool) -> Preflight:
        for host, reason in self.fleet.unreachable.items():
            self.findings.append(
                refusal(Check.LOGIN, host, reason, "check its address, the firewalls, and your SSH key")
            )
        system_infos = await self._run_on_hosts(self.fleet.wires, lambda _, wire: system.fetch_system_info(wire))
        usable_hosts = []
        for host, system_info in system_infos.items():
            if obstacle := system.check_usable(host, system_info, self.design.spec.debian):
                self.findings.append(obstacle)
            else:
                usable_hosts.append(host)
        identities = await self._run_on_hosts(
            usable_hosts, lambda _, wire: _request_record(wire, IDENTITY, IdentityRequest(), Identity)
        )
        new_hosts = [host for host, identity in identities.items() if not identity.vault]
        for host in (host for host, identity in identities.items() if identity.vault not in ("", vault)):
            remedy = (
                "if that cluster is yours, get its secrets with holdfast join; "
                "otherwise correct the host's address, or reinstall the server"
            )
            self.findings.append(refusal(Check.IDENTITY, host, "it belongs to a cluster with other secrets", remedy))
        if new_hosts:
            for host in new_hosts:
                self.findings += system.check_clock(host, system_infos[host])
            facts = await self._run_on_hosts(new_hosts, self._fetch_facts)
            self.findings += judge_hosts(
                self.design, identities, facts, is_first_apply and len(new_hosts) == len(identities)
            )
            # Test the network after collecting the facts. Otherwise the test's own ports would be reported as taken,
            # and apt's load would distort the round-trip times.
            await self._test_network(identities, new_hosts)
        existing_hosts = identities.keys() - new_hosts
        examined_hosts = {*self.fleet.wires, *self.fleet.unreachable} - existing_hosts
        return Preflight(tuple(sorted(examined_hosts)), tuple(sorted(existing_hosts)), merge_obstacles(self.findings))

    async def _fetch_facts(self, host: str, wire: Wire) -> PreflightFacts:
        return await _request_record(
            wire, FACTS, FactsRequest(inspection=records.dump(build_inspection(self.design, host))), PreflightFacts
        )

    async def _test_network(self, identities: Mapping[str, Identity], new_hosts: list[str]) -> None:
        """Test the network paths to the new hosts.

        Existing hosts cannot be targets: their firewalls do not admit the new hosts yet, and their ports are in use.
        """
        spec = self.design.spec
        testable_hosts = [host for host in identities if _is_testable(spec, host, identities)]
        target_hosts = [host for host in new_hosts if host in testable_hosts]
        # Skip ports that the sending host has fenced, that is, blocked in its own firewall. A dead leader's address
        # stays fenced until the host that replaces it has become a replica.
        paths = [
            (source, target)
            for source, target in network.list_required_paths(self.design, testable_hosts, target_hosts)
            if f"{target.address}:{target.port}" not in identities[source].fenced_endpoints
        ]
        public_targets = network.public_targets(self.design, target_hosts)
        all_targets = {*public_targets, *(target for _, target in paths)}
        # The engines on running hosts keep connecting to a host that is being replaced, so hide the test's ports from
        # them. Otherwise a shared file system's client would fail its TLS handshake with the test's listener, and
        # would then also disconnect from its healthy servers.
        private_ports = {target.port for target in all_targets} - {target.port for target in public_targets}
        existing_hosts = identities.keys() - new_hosts
        hidden_ports = private_ports if existing_hosts else ()
        finished = asyncio.Event()
        async with AsyncExitStack() as stack:
            streams = {
                host: self._listen(host, all_targets, hidden_ports, finished, stack)
                for host in {target.host for target in all_targets}
            }
            stack.callback(finished.set)
            open_ports = await self._run_on_hosts(streams, lambda host, _: _read_open_ports(streams[host]))
            listening_targets = {
                target for target in all_targets if [target.protocol, target.port] in open_ports.get(target.host, ())
            }
            vips = _select_vips_to_test(spec, {host: identities[host] for host in testable_hosts})
            slowness = max(identity.slowness for identity in identities.values())

            async def test_paths(host: str, wire: Wire) -> Connectivity:
                targets = [target for source, target in paths if source == host and target in listening_targets]
                request = ReachRequest(
                    targets=records.dump(targets), token=self.token, vip=vips.get(host, ""), slowness=slowness
                )
                return await _request_record(wire, REACH, request, Connectivity)

            prober = Prober(self.token.encode(), PUBLIC_TRY_TIMEOUT_S * slowness, PUBLIC_TRIES)
            candidates = (target for target in public_targets if target.address not in self.skipped_addresses)
            public_probe = prober.collect_echoes([target for target in candidates if target in listening_targets])
            results, public_echoes = await asyncio.gather(
                self._run_on_hosts(testable_hosts, test_paths), public_probe
            )
            finished.set()
            seen_sources = await self._run_on_hosts(open_ports, lambda host, _: _read_source_addresses(streams[host]))
        self.findings += judge_network(spec, identities, results, public_echoes)
        for vip in set(vips.values()):
            senders = {host: result for host, result in results.items() if vips.get(host) == vip}
            self.findings += network.check_vip_filtering(vip, senders, seen_sources)

    def _listen(
        self,
        host: str,
        all_targets: Iterable[Target],
        hidden_ports: Iterable[int],
        finished: asyncio.Event,
        stack: AsyncExitStack,
    ) -> AsyncIterator[Data]:
        """Return the events of `service.echo`, which listens on the host's target ports until ``finished`` is set."""
        ports = sorted({(target.protocol, target.port) for target in all_targets if target.host == host})
        request = EchoRequest(host=host, token=self.token, ports=ports, hidden_ports=sorted(hidden_ports))
        events = agent.events(self.fleet.wires[host], ECHO, request, _newline_when_set(finished))
        stack.push_async_exit(aclosing(events))
        return events

    async def _run_on_hosts(self, hosts: Iterable[str], work: Callable[[str, Wire], Awaitable[T]]) -> dict[str, T]:
        async def run_with_timeout(host: str, wire: Wire) -> T:
            try:
                return await asyncio.wait_for(work(host, wire), TIMEOUT_S)
            except TimeoutError:
                raise WireError(f"no answer within {TIMEOUT_S:g} s") from None

        answers, failures = await run_on_hosts(
            Fleet({host: self.fleet.wires[host] for host in sorted(hosts)}, {}), run_with_timeout
        )
        for host, reason in failures.items():
            problem = f"its checks could not be completed: {reason}"
            self.findings.append(warning(Check.UNCHECKED, host, problem, "run holdfast check servers again"))
        return answers


async def _read_open_ports(echo_events: AsyncIterator[Data]) -> list[list[str | int]]:
    """Return the ports that `service.echo` listens on, from its first event."""
    return list((await anext(echo_events))["ports"])


async def _read_source_addresses(echo_events: AsyncIterator[Data]) -> list[str]:
    """Return the source addresses that `service.echo` has seen, from its last event."""
    return [address async for event in echo_events for address in event["answer"]["source_addresses"]]


def judge_network(
    spec: Spec,
    identities: Mapping[str, Identity],
    results: Mapping[str, Connectivity],
    public_echoes: Iterable[tuple[Target, Echo]],
) -> Iterator[Finding]:
    """Yield the problems of the paths between hosts, and from the operator's computer to them."""
    yield from network.check_blocked_paths(results)
    yield from network.check_mtu_black_holes(spec, results)
    yield from network.check_packet_loss(results)
    yield from network.check_latency(spec, results)
    yield from network.check_public_ports(identities, public_echoes)
    for source, result in results.items():
        yield from network.check_seen_addresses(spec, source, result)


def _is_testable(spec: Spec, host: str, identities: Mapping[str, Identity]) -> bool:
    """Return whether a host's paths are worth testing.

    Unless the cluster uses a tunnel, the host's configured address must be on one of its interfaces. If several hosts
    are the same machine, only the first in alphabetical order is tested.
    """
    identity = identities[host]
    is_first = host == min(name for name, other in identities.items() if other.instance == identity.instance)
    return is_first and (spec.wireguard or identity.interface_with(spec.host(host).address) is not None)


def _select_vips_to_test(spec: Spec, identities: Mapping[str, Identity]) -> dict[str, str]:
    """Return, by edge host, the floating address to use as the source of test packets.

    A host is included only if that address lies in a subnet of the interface that connects the host to the others.

    The result is empty unless all hosts are new. A running host may hold the floating address itself, and would then
    drop packets that come from that address.
    """
    if spec.wireguard or any(identity.vault for identity in identities.values()):
        return {}
    vips: dict[str, str] = {}
    for site in spec.by_site:
        vip = site.edge.vip
        if not vip or site.edge.moved_by_provider or any(other.interface_with(vip) for other in identities.values()):
            continue
        for host in identities.keys() & site.hosts_of("edge"):
            cluster_interface = identities[host].interface_with(site.host(host).address)
            if addresses.find_interface_towards(identities[host], vip) == cluster_interface:
                vips[host] = vip
    return vips


async def _request_record(wire: Wire, helper: Helper[RequestT], request: RequestT, record_type: type[T]) -> T:
    """Send a request to a helper, and return the record whose key is the helper's name."""
    answer = await agent.ask(wire, helper, request)
    return records.load(record_type, answer[helper.name])


async def _newline_when_set(finished: asyncio.Event) -> AsyncIterator[bytes]:
    await finished.wait()
    yield b"\n"
