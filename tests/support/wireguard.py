"""Fake machines that are joined by WireGuard."""

import base64
import os
from dataclasses import dataclass, field, replace
from pathlib import Path

from holdfast.config.spec import Spec
from holdfast.core.contract.probes import Output
from holdfast.core.registry import registry
from holdfast.engines.system.wireguard.build import PROGRAM, SETTINGS
from holdfast.engines.system.wireguard.service import tunnel
from holdfast.host import records
from holdfast.state.rotation import Phase
from tests.support.fake_cluster import Lab
from tests.support.fake_machine import Data, Machine
from tests.support.toy_engines import TOYS, spec

SWITCH = "step:use the new key"


@dataclass
class Keyed(Machine):
    """A machine that has the program. ``keys``: its public ones."""

    keys: list[str] = field(default_factory=list)
    left_out: tuple[str, ...] = ()

    def answer(self, argv: tuple[str, ...], stdin: bytes) -> Output:
        if PROGRAM not in argv:
            return super().answer(argv, stdin)
        if PROGRAM not in self.files:
            return Output(127)
        if argv[1] == "make":
            self.left_out = argv[2:]
        while len(self.keys) < {"make": 1, "make-next": 2}.get(argv[1], 0):
            self.keys.append(base64.b64encode(os.urandom(32)).decode())
        return Output(0, " ".join(self.keys))

    def _do(self, member: str, part: Data) -> None:
        if part["key"] == SWITCH:
            del self.keys[:-1]
        super()._do(member, part)

    def peers(self) -> dict[str, list[str]]:
        """Return the keys that it knows of the others."""
        return {
            each.name: each.keys.split() for each in records.parse(tunnel.TunnelSettings, self.files[SETTINGS]).peers
        }


class Mesh(Lab):
    """The toy cluster with a tunnel."""

    def __init__(self, folder: Path) -> None:
        super().__init__(folder)
        self.toys = {**TOYS, "wireguard": registry()["wireguard"]}
        self.keyed: dict[str, Keyed] = {}
        for name in "abc":
            self.rent(name)

    def rent(self, name: str) -> None:
        self.machines[name] = self.keyed[name] = Keyed(name)
        well = {"exit_code": 0, "stdout": '{"differs": "", "handshakes": {}}', "stderr": ""}
        self.keyed[name].probes[f"wireguard@{name}/tunnel"] = well

    def assert_all_know_each_other(self, hosts: str = "abc") -> None:
        for host in hosts:
            assert self.keyed[host].keys
            assert self.keyed[host].peers() == {each: self.keyed[each].keys for each in hosts if each != host}


def meshed(hosts: str = "abc", phase: Phase = Phase.NONE) -> Spec:
    plain = spec()
    names = {name: number for number, name in enumerate("abcd", 1) if name in hosts}
    own = (
        replace(plain.hosts[0], name=name, address=f"10.213.0.{n}", public=f"203.0.113.{n}")
        for name, n in names.items()
    )
    layers = {name: replace(layer, hosts=tuple(hosts)) for name, layer in plain.layers.items()}
    return replace(plain, hosts=tuple(own), layers=layers, wireguard=True, rotation=phase)
