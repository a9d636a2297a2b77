"""Clusters in a lab that plays a provider, handled from its outside."""

import re
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from holdfast.testing.lab.plan import Topology
from holdfast.testing.lab.topology import ENDPOINT
from tests.support.lab.cluster import CLI, IGNORED, LabCluster
from tests.support.lab.traces import traces
from tests.support.project import ROOT

PAGES = {
    Topology.ROUTED: "hetzner-cloud.md",
    Topology.ANCHOR: "digitalocean.md",
    Topology.LAYER2: "proxmox.md",
    Topology.PUBLIC: "any-three-servers.md",
    Topology.NAT: "provider-lab.md",
}
TOKEN = "a-token-of-the-provider"


class RentedCluster(LabCluster):
    """A cluster whose operator is outside. Other clients get there by ``with cluster.lab.outside()``."""

    def argv(self, *words: str) -> list[str]:
        """The command line; all verbs but the lab's own run in the outside."""
        outside = [] if words[0] == "lab" else [*CLI, "lab", "outside", "--file", str(self.file), "--"]
        return [*outside, *super().argv(*words)]


def spec_on_page(topology: Topology) -> str:
    """Return the cluster file that a page shows, with the one change that the lab asks for: the API's endpoint."""
    page = (ROOT / "docs/how-to" / PAGES[topology]).read_text()
    text: str = re.findall(r"^```yaml\n(name:.*?)^```$", page, re.MULTILINE | re.DOTALL)[0]
    return text.replace("{provider:", f'{{endpoint: "{ENDPOINT}", provider:')


def furnished(folder: Path, spec: str) -> RentedCluster:
    """Put a cluster file into a folder, with the shop and the keys that the pages name."""
    shutil.copytree(ROOT / "examples/shop", folder / "shop", ignore=IGNORED, dirs_exist_ok=True)
    (folder / "provider.token").write_text(f"{TOKEN}\n")
    (folder / "provider.header").write_text(f"Authorization: Bearer {TOKEN}\n")
    return RentedCluster(folder, spec)


@contextmanager
def rented(folder: Path, spec: str, topology: Topology) -> Iterator[RentedCluster]:
    """Make machines at an imitated provider, and remove them afterwards, to the last trace."""
    made = furnished(folder, spec)
    try:
        made.holdfast("lab", "up", "--network", topology, timeout_s=600)
        # Asked for now, it has the topology.
        lab = made.lab
        yield made
    finally:
        made.holdfast("lab", "down")
    assert traces(lab) == []


@contextmanager
def shop_of_page(folder: Path, topology: Topology) -> Iterator[RentedCluster]:
    """Yield the cluster of a provider's page, applied."""
    with rented(folder, spec_on_page(topology), topology) as made:
        made.holdfast("apply", "-y", timeout_s=600)
        yield made
