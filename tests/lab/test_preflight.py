"""Mistakes that rented servers have, planted one at a time: the preflight names each, and changes nothing."""

import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from holdfast.common.errors import Exit
from tests.support.lab.cluster import LabCluster, own_cluster, spec_of
from tests.support.lab.measurements import Measured

pytestmark = [pytest.mark.lab, pytest.mark.long]

NETWORK = "10.131.0"
# All that a preflight could leave behind.
STATE = """
find /etc /usr/local /opt /root /tmp /var/tmp /var/cache/apt /var/lib/apt /var/lib/dpkg /var/log/apt -xdev -type f \\
    -printf '%p %s %T@\\n' | sort
ls -d /var/lib/holdfast /tmp/holdfast* /var/tmp/holdfast* 2> /dev/null
nft list ruleset; ip -brief address; ss -Hlntuw | awk '{ print $1, $5 }' | sort
"""


@dataclass(frozen=True, slots=True)
class Mistake:
    """Shell that plants it on b and shell that mends it; then the check that must name it, and in which words."""

    plant: str
    mend: str
    check: str
    words: str
    refuses: bool = True


def dropped(rule: str, check: str, words: str, refuses: bool = True) -> Mistake:
    chain = "add table inet own; add chain inet own input { type filter hook input priority 0; }"
    return Mistake(f"nft '{chain}; add rule inet own input {rule} drop'", "nft flush ruleset", check, words, refuses)


def written(path: str, text: str, check: str, words: str, refuses: bool = True) -> Mistake:
    plant = f"[ ! -e {path} ] || cp {path} /run/former; printf '{text}\\n' > {path}"
    mend = f"if [ -e /run/former ]; then cat /run/former > {path}; rm /run/former; else rm {path}; fi"
    return Mistake(plant, mend, check, words, refuses)


def running(unit: str, command: str, check: str, words: str, refuses: bool = True) -> Mistake:
    return Mistake(f"systemd-run --unit {unit} {command}; sleep 3", f"systemctl stop {unit}", check, words, refuses)


def mounted(options: str, path: str, check: str, words: str) -> Mistake:
    return Mistake(f"mount {options} {path}", f"umount {path}", check, words)


FAKE_DPKG = "printf '#!/bin/sh\\necho arm64\\n' > /usr/local/bin/dpkg; chmod +x /usr/local/bin/dpkg"
LITTLE_MEMORY = "sed 's/^MemTotal:.*/MemTotal: 480000 kB/' /proc/meminfo > /run/meminfo; mount --bind /run/meminfo"
MISTAKES = {
    "Ubuntu": written("/etc/os-release", 'ID=ubuntu\\nPRETTY_NAME="Ubuntu 24.04"', "system", "Ubuntu 24.04"),
    "another architecture": Mistake(FAKE_DPKG, "rm /usr/local/bin/dpkg", "architecture", "arm64 on b"),
    "a clone": Mistake("hostname a", "hostname b", "identity", "hostname", refuses=False),
    "little memory": Mistake(f"{LITTLE_MEMORY} /proc/meminfo", "umount /proc/meminfo", "memory", "491 MB"),
    "no room": mounted("-t tmpfs -o size=10m none", "/opt", "disk", "/opt has 10 MB"),
    "no inodes": mounted("-t tmpfs -o nr_inodes=10 none", "/opt", "disk", "inodes"),
    "noexec": mounted("--bind -o noexec /opt", "/opt", "mount", "noexec"),
    "read-only": mounted("--bind -o ro /usr/local", "/usr/local", "mount", "read-only"),
    "no DNS": written("/etc/resolv.conf", f"nameserver {NETWORK}.53", "dns", "DNS", refuses=False),
    "a dead source": written(
        "/etc/apt/sources.list.d/dead.list", "deb file:/nowhere trixie main", "packages", "source", refuses=False
    ),
    "dpkg interrupted": written("/var/lib/dpkg/updates/0001", "", "packages", "interrupted", refuses=False),
    "a port in use": running("own", "python3 -m http.server 2379", "takeover", "2379"),
    "Docker": running("docker", "sleep infinity", "services", "docker", refuses=False),
    "a shut TCP port": dropped("tcp dport 2380", "reach", "TCP 2380"),
    "no UDP": dropped(f"ip saddr {NETWORK}.11 meta l4proto udp", "reach", "UDP"),
    "no VRRP": dropped("ip protocol 112", "vrrp", "112"),
    "an MTU black hole": dropped(f"ip saddr {NETWORK}.11 meta length gt 1300", "mtu", "dropped"),
    "loss": dropped(f"ip saddr {NETWORK}.11 numgen inc mod 7 == 0", "loss", "lost", refuses=False),
    "a route into a dead VPN": Mistake(
        f"ip link add vpn0 up type bridge; ip route add {NETWORK}.11 dev vpn0", "ip link del vpn0", "reach", "TCP"
    ),
    "a tiny volume for data": mounted("-t tmpfs -o size=200m none", "/var/lib/postgresql", "disk", "209 MB"),
    "/tmp closed": Mistake("chmod 755 /tmp", "chmod 1777 /tmp", "mount", "/tmp has mode"),
    "a masked engine": Mistake(
        "systemctl mask nginx", "systemctl unmask nginx", "services", "masked nginx", refuses=False
    ),
    "a unit of somebody's own": written(
        "/etc/systemd/system/haproxy.service", "[Service]", "system", "haproxy.service", refuses=False
    ),
    "a proxy for all services": Mistake(
        "systemctl set-environment HTTPS_PROXY=x",
        "systemctl unset-environment HTTPS_PROXY",
        "system",
        "HTTPS_PROXY",
        refuses=False,
    ),
    "a deleted log folder": Mistake(
        "mv /var/log/nginx /var/log/x", "mv /var/log/x /var/log/nginx", "system", "/var/log/nginx", refuses=False
    ),
    "a program of somebody's own": written("/usr/local/bin/etcd", "", "system", "local/bin/etcd", refuses=False),
    "a data folder of root's": Mistake(
        "chown root /var/lib/postgresql", "chown postgres /var/lib/postgresql", "system", "not own", refuses=False
    ),
    "/etc/passwd closed": Mistake("chmod 600 /etc/passwd", "chmod 644 /etc/passwd", "mount", "passwd has mode"),
    "a permanent ARP entry": Mistake(
        f"ip neighbour replace {NETWORK}.100 lladdr 02:00:00:00:00:01 dev host0",
        f"ip neighbour delete {NETWORK}.100 dev host0",
        "system",
        "ARP",
        refuses=False,
    ),
    "data of another cluster": Mistake(
        "install -D /dev/null /var/lib/etcd/old/db", "rm -r /var/lib/etcd/old", "services", "earlier", refuses=False
    ),
    "SSH with passwords": written(
        "/etc/ssh/sshd_config.d/00-open.conf", "PasswordAuthentication yes", "login", "passwords", refuses=False
    ),
    "the floating address in use": Mistake(
        f"ip address add {NETWORK}.100/32 dev host0", f"ip address del {NETWORK}.100/32 dev host0", "vip", "in use"
    ),
}
# Mistakes in the cluster file: what is written for b, and the words that must name it.
MISWRITTEN = {
    f"address: {NETWORK}.12, ssh: {NETWORK}.11": "are the same machine",
    f"address: {NETWORK}.22, ssh: {NETWORK}.12": f"no interface has its address {NETWORK}.22",
    f"address: {NETWORK}.12, ssh: {NETWORK}.12, public: {NETWORK}.23": "cannot reach the host at it",
}


@pytest.fixture(scope="module")
def new(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LabCluster]:
    with own_cluster(tmp_path_factory, "preflight", spec_of("preflight", NETWORK)) as made:
        yield made


def test_fit_servers_pass_and_stay_as_they_are(new: LabCluster, measured: Measured) -> None:
    before, begun = [new.inside(host, "sh", "-c", STATE) for host in new.hosts], time.monotonic()
    found = new.data("check", "servers")
    measured("the preflight of three servers took (s)", time.monotonic() - begun)
    assert found["examined"] == new.hosts
    # This computer may be slow, full or offline.
    assert {each["check"] for each in found["obstacles"]} <= {"flush", "delay", "disk", "memory", "dns", "packages"}
    assert [new.inside(host, "sh", "-c", STATE) for host in new.hosts] == before


def test_each_planted_mistake_is_named(new: LabCluster) -> None:
    missed = {}
    for name, mistake in MISTAKES.items():
        new.inside("b", "sh", "-ec", mistake.plant)
        try:
            found = new.data("check", "servers", expect=None)["obstacles"]
        finally:
            new.inside("b", "sh", "-ec", mistake.mend)
        own = (each for each in found if (each["check"], each["refuses"]) == (mistake.check, mistake.refuses))
        if not any(mistake.words in each["what"] for each in own):
            missed[name] = found
    assert missed == {}


def test_wrong_addresses_in_the_file_are_named(new: LabCluster, tmp_path: Path) -> None:
    """From a folder that is no lab's: that of a lab ignores `ssh` and `public`, which may be production's."""
    for wrong, words in MISWRITTEN.items():
        # One for each mistake: a folder remembers the host keys that it has seen.
        spec = new.spec.replace(f"address: {NETWORK}.12", wrong) + "ssh: {key: key}\n"
        laptop = new.without_lab(tmp_path / words, spec)
        found = laptop.data("check", "servers", expect=None)
        assert any(words in each["what"] for each in found["obstacles"]), found


def test_a_refused_apply_changes_no_host(new: LabCluster) -> None:
    mistake = MISTAKES["no VRRP"]
    new.inside("b", "sh", "-ec", mistake.plant)
    try:
        assert "VRRP" in new.holdfast("apply", "-y", expect=Exit.UNFIT).stderr
    finally:
        new.inside("b", "sh", "-ec", mistake.mend)
    assert not any(new.inside(host, "find", "/var/lib/holdfast", check=False) for host in new.hosts)
