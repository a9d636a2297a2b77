"""Adding and removing the hosts of a lab cluster."""

import json
from pathlib import Path

import pytest

from tests.support.lab.cluster import LabCluster
from tests.support.lab.customers import Customers

APPLY_S = 1500.0


def name_hosts(cluster: LabCluster, **hosts: int) -> None:
    """Write other hosts into the file, each with the last number of its address."""
    text, network = cluster.file.read_text(), cluster.design.spec.network
    line = json.dumps({name: str(network[number]) for name, number in hosts.items()})
    cluster.file.write_text(f"{text[: text.index('hosts:')]}hosts: {line}\n{text[text.index('layers:') :]}")


def start_machines(cluster: LabCluster) -> None:
    cluster.holdfast("lab", "up")
    # It is remembered as the file was.
    del cluster.lab


def apply(cluster: LabCluster, *options: str) -> None:
    cluster.holdfast("apply", "-y", *options, timeout_s=APPLY_S)
    cluster.ready()
    cluster.holdfast("plan", "--exit-code")


def cut_apply(cluster: LabCluster, at: str, *options: str) -> None:
    """Kill an apply as soon as it says something."""
    told = []
    with cluster.running("apply", "-y", *options) as process:
        assert process.stderr
        for line in process.stderr:
            told.append(line)
            if at in line:
                return
    pytest.fail("".join(told[-30:]))


def trusted_ca(cluster: LabCluster) -> Path:
    """Return the CA for any name, as customers would trust a public one; ca.crt is for today's hosts."""
    trusted = cluster.folder / "trusted.crt"
    trusted.write_text(json.loads(cluster.authority.with_name("vault.json").read_text())["pki/ca.crt"])
    return trusted


def customers_of(cluster: LabCluster) -> Customers:
    return Customers(f"https://{cluster.vip}", trusted_ca(cluster), reads_per_s=5, writes_per_s=5)


def assert_cleared(cluster: LabCluster, host: str) -> None:
    listening = cluster.inside(host, "ss", "-Hltnp").splitlines()
    assert [line for line in listening if "sshd" not in line and "systemd" not in line] == []
    assert "holdfast" not in cluster.inside(host, "nft", "list", "tables")
    assert cluster.inside(host, "find", "/var/lib/holdfast", "/etc/holdfast", "-type", "f", check=False) == ""
