"""Which machine this is; changes nothing."""

import json
import re
import socket
from pathlib import Path

from holdfast.host import commands, records
from holdfast.host.ledger import read_ledger
from holdfast.model.preflight import Card, Identity
from holdfast.runner.onhost.processes import ask, must
from holdfast.runner.onhost.protocol import Data

_FENCE = re.compile(r'ip daddr (\S+) tcp dport \{ ([\d, ]+) \} .* reject .* comment "holdfast-')


def answer(_request: Data) -> Data:
    """Return the `Identity` of this machine."""
    # Containers may share the boot of their kernel, but not their network.
    instance = f"{text_of('/proc/sys/kernel/random/boot_id')} {Path('/proc/self/ns/net').stat().st_ino}"
    found = Identity(
        instance=instance,
        machine_id=text_of("/etc/machine-id"),
        host_key=" ".join(text_of("/etc/ssh/ssh_host_ed25519_key.pub").split()[:2]),
        hostname=socket.gethostname(),
        architecture=must(["dpkg", "--print-architecture"]).strip(),
        cards=cards(),
        vault=read_ledger()["vault"],
        slowness=commands.slowness(),
        fenced=fenced(ask(["nft", "--terse", "list", "ruleset"]).stdout),
    )
    return {"identity": records.dump(found)}


def cards() -> tuple[Card, ...]:
    """Return the network interfaces that are up. Raises Failed."""
    return tuple(
        Card(
            each["ifname"],
            each["mtu"],
            tuple(f"{own['local']}/{own['prefixlen']}" for own in each["addr_info"] if own["family"] == "inet"),
        )
        for each in json.loads(must(["ip", "-json", "address"]))
        if "UP" in each["flags"]
    )


def fenced(ruleset: str) -> tuple[str, ...]:
    """Return each ``address:port`` that our own rules refuse, from the text of an nftables ruleset."""
    return tuple(f"{address}:{port}" for address, ports in _FENCE.findall(ruleset) for port in ports.split(", "))


def text_of(path: str | Path) -> str:
    """Return the text of a small file; "" if it cannot be read."""
    try:
        return Path(path).read_text(errors="replace").strip()
    except OSError:
        return ""
