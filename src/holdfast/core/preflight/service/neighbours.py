"""Find out which machines on the local network answer for an address, using only ARP probes."""

import ipaddress
import json
import socket
import struct
from pathlib import Path
from typing import Any

from holdfast.core.service.processes import run

# The EtherType of ARP.
_ARP = 0x0806
_REQUEST, _REPLY = 1, 2
_BROADCAST = b"\xff" * 6
_ARP_FRAME = struct.Struct("!6s6sH HHBBH 6s4s6s4s")
# A probe has no sender address (RFC 5227), so it changes no ARP table.
_NO_SENDER = bytes(4)
# The time between attempts to find the network interface, while it is missing.
RETRY_S = 2.0
LOCAL_ADDRESSES = Path("/proc/net/fib_trie")


class ArpProber:
    """Sends ARP probes for an address, one at a time.

    A machine gets no reply from itself, so the prober also checks this machine's own IP addresses.
    """

    def __init__(self, address: str) -> None:
        self._address = address
        self._packed_address = socket.inet_aton(address)
        self._socket: socket.socket | None = None
        self._mac = b""
        self._asked_s = self._answered_s = 0.0
        self._macs: set[str] = set()
        self._next_retry_s = 0.0
        self._open()

    @property
    def mac(self) -> str:
        """This machine's MAC address on the probed network; "" if it has no interface there."""
        return self._mac.hex(":")

    @property
    def fd(self) -> int | None:
        """The file descriptor on which frames arrive; None while the interface is missing."""
        return self._socket.fileno() if self._socket else None

    def send_probe(self, now_s: float) -> None:
        """Send one probe."""
        self._asked_s = self._answered_s = now_s
        self._macs = {self.mac} if is_local_address(self._address) else set()
        if self._socket is None and now_s >= self._next_retry_s:
            # Retry only occasionally, because looking for the interface starts a process.
            self._next_retry_s = now_s + RETRY_S
            self._open()
        try:
            if self._socket:
                self._socket.send(build_probe_frame(self._mac, self._packed_address))
        except OSError:
            self._close()

    def read_reply(self, now_s: float) -> None:
        """Receive one frame, and record its sender if it replies to the probe."""
        try:
            frame = self._socket.recv(2048) if self._socket else b""
        except BlockingIOError:
            return
        except OSError:
            self._close()
            return
        if sender := parse_reply_sender(frame, self._mac, self._packed_address):
            self._macs.add(sender.hex(":"))
            self._answered_s = now_s

    def result(self, now_s: float) -> list[Any] | None:
        """Return [probe time, last reply time, MACs that have the address], or None if no probe could be sent."""
        if self._socket is None:
            return None
        # If nobody has replied, report the current time: only now is it known that no machine has the address.
        return [self._asked_s, self._answered_s if self._macs else now_s, sorted(self._macs)]

    def _open(self) -> None:
        interface = find_interface_towards(self._address)
        if interface is None:
            return
        name, self._mac = interface
        try:
            self._socket = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(_ARP))
            self._socket.bind((name, _ARP))
            self._socket.setblocking(False)
        except OSError:
            self._close()

    def _close(self) -> None:
        if self._socket:
            self._socket.close()
        self._socket = None


def build_probe_frame(mac: bytes, address: bytes) -> bytes:
    """Return the ARP probe frame for an address."""
    # 1 and 0x0800 stand for Ethernet and IPv4; 6 and 4 are the lengths of their addresses (RFC 826).
    return _ARP_FRAME.pack(_BROADCAST, mac, _ARP, 1, 0x0800, 6, 4, _REQUEST, mac, _NO_SENDER, bytes(6), address)


def parse_reply_sender(frame: bytes, mac: bytes, address: bytes) -> bytes:
    """Return the sender's MAC address if a frame replies to our probe for an address; otherwise b""."""
    if len(frame) < _ARP_FRAME.size:
        return b""
    fields = _ARP_FRAME.unpack(frame[: _ARP_FRAME.size])
    destination_mac, _source_mac, ether_type, *_, operation, sender_mac, sender_ip, _target_mac, _target_ip = fields
    is_our_reply = destination_mac == mac and ether_type == _ARP and operation == _REPLY and sender_ip == address
    return bytes(sender_mac) if is_our_reply else b""


def find_interface_towards(address: str) -> tuple[str, bytes] | None:
    """Return the name and MAC address of the interface on the same network as ``address``."""
    target = ipaddress.IPv4Address(address)
    for interface in json.loads(run(["ip", "-json", "-4", "address"], timeout_s=5.0).stdout or "[]"):
        for address_info in interface.get("addr_info", []):
            network = ipaddress.IPv4Interface(f"{address_info['local']}/{address_info['prefixlen']}").network
            if network.prefixlen < 32 and target in network:
                mac = Path(f"/sys/class/net/{interface['ifname']}/address").read_text()
                return interface["ifname"], bytes.fromhex(mac.strip().replace(":", ""))
    return None


def is_local_address(address: str) -> bool:
    """Return whether ``address`` is assigned to this machine.

    Binding a socket to it would prove nothing, because the kernel may allow binds to non-local addresses.
    """
    blocks = LOCAL_ADDRESSES.read_text().split("|-- ")
    return any(block.startswith(f"{address}\n") and "host LOCAL" in block for block in blocks)
