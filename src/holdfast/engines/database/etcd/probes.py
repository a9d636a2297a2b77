"""The health probes of an etcd member, and the check that comes before its replacement."""

from collections.abc import Mapping

from holdfast.core.contract.context import Context
from holdfast.core.contract.member import Member
from holdfast.core.contract.probes import Probe, Reading, State, command, own_collector
from holdfast.engines.database.etcd import broker
from holdfast.engines.database.etcd.build import TLS_DIR, UNIT, client_url
from holdfast.engines.database.etcd.readings import read_broker, read_etcd


def probes(context: Context) -> tuple[Probe, ...]:
    """Return the probes of the member and of its lock broker."""
    collector = own_collector(__package__, url=client_url(context.host), tls_folder=TLS_DIR)
    member_probe = Probe("etcd", collector, read_etcd, units=(UNIT,))
    broker_probe = Probe("locks", command("systemctl", "is-active", broker.UNIT), read_broker, units=(broker.UNIT,))
    return (member_probe, broker_probe) if broker.client_layers(context.spec) else (member_probe,)


def reason_not_to_replace(other_readings: Mapping[Member, Reading]) -> str:
    """Return why a member cannot be replaced, or "". A majority of all members must be healthy to admit a new one."""
    healthy_hosts = [member.host for member, reading in other_readings.items() if reading.state is State.OK]
    member_count = len(other_readings) + 1
    quorum = member_count // 2 + 1
    if len(healthy_hosts) >= quorum:
        return ""
    return (
        f"{quorum} other members must be healthy to admit a new one "
        f"(healthy now: {', '.join(healthy_hosts) or 'none'})"
    )
