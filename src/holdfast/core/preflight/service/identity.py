"""Identify this machine. Read-only."""

import json
import re
import socket
from pathlib import Path
from typing import TypedDict

from holdfast.core.preflight.types import Identity, InterfaceInfo
from holdfast.core.service.processes import ask, run_checked
from holdfast.core.service.protocol import Data, Helper
from holdfast.host import commands, records
from holdfast.host.ledger import read_ledger

# Matches an nftables rule by which Holdfast fences another host, that is, blocks connections to its ports.
_FENCING_RULE = re.compile(r'ip daddr (\S+) tcp dport \{ ([\d, ]+) \} .* reject .* comment "holdfast-')


class IdentityRequest(TypedDict):
    """The request has no fields."""


IDENTITY = Helper[IdentityRequest](__name__)


def answer(_request: IdentityRequest) -> Data:
    """Return the `Identity` of this machine."""
    # ``instance`` must differ between any two running machines. Containers may share their kernel's boot ID, so the
    # inode of the network namespace is added.
    instance = f"{read_text_or_empty('/proc/sys/kernel/random/boot_id')} {Path('/proc/self/ns/net').stat().st_ino}"
    # The fields are the key's type, the key and a comment.
    host_key_fields = read_text_or_empty("/etc/ssh/ssh_host_ed25519_key.pub").split()
    identity = Identity(
        instance=instance,
        machine_id=read_text_or_empty("/etc/machine-id"),
        host_key=" ".join(host_key_fields[:2]),
        hostname=socket.gethostname(),
        architecture=run_checked(["dpkg", "--print-architecture"]).strip(),
        interfaces=list_interfaces(),
        vault=read_ledger()["vault"],
        slowness=commands.measure_slowness(),
        fenced_endpoints=find_fenced_endpoints(ask(["nft", "--terse", "list", "ruleset"]).stdout),
    )
    return {"identity": records.dump(identity)}


def list_interfaces() -> tuple[InterfaceInfo, ...]:
    """Return the network interfaces that are up. Raises HostError."""
    interfaces = []
    for interface in json.loads(run_checked(["ip", "-json", "address"])):
        if "UP" in interface["flags"]:
            addresses = (address for address in interface["addr_info"] if address["family"] == "inet")
            cidrs = tuple(f"{address['local']}/{address['prefixlen']}" for address in addresses)
            interfaces.append(InterfaceInfo(interface["ifname"], interface["mtu"], cidrs))
    return tuple(interfaces)


def find_fenced_endpoints(ruleset: str) -> tuple[str, ...]:
    """Return each ``address:port`` that Holdfast's own rules reject, from the text of an nftables ruleset."""
    return tuple(
        f"{address}:{port}" for address, ports in _FENCING_RULE.findall(ruleset) for port in ports.split(", ")
    )


def read_text_or_empty(path: str | Path) -> str:
    """Return the text of a small file; "" if it cannot be read."""
    try:
        return Path(path).read_text(errors="replace").strip()
    except OSError:
        return ""
