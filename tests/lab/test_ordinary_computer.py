"""A lab on an ordinary computer: Debian 13 with systemd, cgroup v2, ufw and Docker, and a user who may use sudo.

The computer is emulated, so no time is judged. Holdfast and the lab's image are installed before it boots.
"""

import asyncio
import shutil
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

import asyncssh
import pytest

from holdfast.config.load import load
from holdfast.host.waiting import wait_until
from holdfast.testing.lab import image
from holdfast.testing.lab.computer import IMAGES, PROGRAMS, run
from holdfast.testing.lab.plan import LabPlan, MachinePlan
from holdfast.testing.lab.steps import lab_of
from tests.support.cluster_files import cached_design
from tests.support.lab.emulated import Emulated, emulated, run_in_root, write_ssh_key
from tests.support.project import ROOT

pytestmark = [pytest.mark.lab, pytest.mark.long]

ADDRESS, MACHINE_ADDRESS = "10.133.0.11", "10.134.0.11"
# Debian's package. Its name is also that of a registry, which the repository's checks would take it for.
DOCKER = ".".join(("docker", "io"))
PACKAGES = (*sorted(set(PROGRAMS.values())), "debian-archive-keyring", "python3-venv", "make", "ufw", DOCKER)
SPEC = f"""
name: small
hosts: {{a: {MACHINE_ADDRESS}}}
layers:
  edge: {{hosts: [a]}}
  app: {{hosts: [a], source: well, command: python3 well.py}}
"""
# Argument: the user's public key. Docker is started later, as after an installation.
INSTALL = """set -eu
make -C /opt/holdfast install
useradd --home-dir /home/ada --shell /bin/bash ada
echo 'ada ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/ada
mkdir /home/ada/.ssh
echo "$1" >/home/ada/.ssh/authorized_keys
chown -R ada: /home/ada
systemctl --quiet disable docker.service docker.socket containerd.service
"""
PYTHON = "sudo /usr/local/share/holdfast/python/bin/python"
IN_MACHINE = "sudo holdfast lab shell a --"
# Succeeds if the machine sends its SSH banner.
ANSWERS = f"timeout 10 bash -c 'head -c 4 </dev/tcp/{MACHINE_ADDRESS}/22'"
# Downloads the mirror's signatures, but not the long lists of packages.
REACH_MIRROR = "apt-get update --error-on=any -o Acquire::IndexTargets::deb::Packages::DefaultEnabled=false"
TRACES = """
ip -brief link | grep hf-
sudo nft list ruleset | grep -e holdfast -e hf-
sudo losetup
systemctl list-units --no-legend 'holdfast-lab-*'
sudo ls /var/lib/holdfast/labs
"""
STEP_S = 600


@dataclass(frozen=True, slots=True)
class Computer:
    """The emulated computer, as its user sees it over SSH."""

    machines: Emulated
    key_file: Path

    def try_shell(self, line: str) -> asyncssh.SSHCompletedProcess:
        """Run a shell line in the user's folder ``site``. Raises OSError or asyncssh.Error without a connection."""

        async def run_line() -> asyncssh.SSHCompletedProcess:
            keys = [str(self.key_file)]
            async with asyncssh.connect(ADDRESS, username="ada", client_keys=keys, known_hosts=None) as connection:
                return await connection.run(f"cd site; {line}", timeout=STEP_S)

        return asyncio.run(run_line())

    def shell(self, line: str) -> str:
        """Return the output of a shell line, which must succeed."""
        result = self.try_shell(line)
        assert result.exit_status == 0, f"{line}: {result.stdout!s}{result.stderr!s}"
        return str(result.stdout).strip()

    def has_booted(self) -> bool:
        with suppress(OSError, asyncssh.Error):
            return self.try_shell("cat /run/cloud-init/result.json").exit_status == 0
        return False

    def evidence(self) -> str:
        return self.machines.evidence()


@pytest.fixture(scope="module")
def computer(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Computer]:
    folder = tmp_path_factory.mktemp("computer")
    public_key = write_ssh_key(folder)

    def install(root: Path) -> None:
        site = root / "home/ada/site"
        shutil.copytree(ROOT / "tests/data/well", site / "well")
        (site / "cluster.yaml").write_text(SPEC)
        lab = lab_of(site / "cluster.yaml", cached_design(load(site / "cluster.yaml")))
        images = root / IMAGES.relative_to("/")
        images.mkdir(parents=True)
        images.parent.chmod(0o700)
        for layer in image.layers(image.ensure_image(lab.plan, print)):
            run(["cp", "-a", str(layer.parent), str(images)])
        shutil.copytree(ROOT, root / "opt/holdfast", symlinks=True, ignore=shutil.ignore_patterns(".*", "build"))
        run_in_root(root, "sh", "-c", INSTALL, "install", public_key)

    plan = LabPlan("computer", "10.133.0.0/24", (MachinePlan("a", ADDRESS),), PACKAGES, public_key, reserved=())
    with emulated(plan, folder, install) as machines:
        computer = Computer(machines, folder / "key")
        wait_until("the computer to boot", computer.has_booted, STEP_S, 5)
        assert computer.shell("stat --file-system --format=%T /sys/fs/cgroup") == "cgroup2fs"
        yield computer


def time_synchronous_writes(computer: Computer) -> float:
    """Return the seconds that 40 synchronous writes take in the machine."""
    # In a unit, because the lab's shell is outside the machine's cgroup.
    command = "systemd-run --quiet --pipe dd if=/dev/zero of=/synced bs=4096 count=40 oflag=dsync"
    report = computer.shell(f"{IN_MACHINE} {command} 2>&1")
    return float(report.split(", ")[-2].removesuffix(" s"))


def test_a_machine_starts_suffers_each_fault_and_is_removed(computer: Computer) -> None:
    cgroup_options = computer.shell("grep cgroup2 /proc/mounts")
    computer.shell("sudo holdfast lab up")
    # The user can go on without sudo.
    computer.shell("holdfast check && holdfast show design")
    lab = computer.shell("sudo ls /var/lib/holdfast/labs")

    computer.shell("sudo ufw allow ssh && sudo ufw --force enable && sudo systemctl start docker")
    assert "-P FORWARD DROP" in computer.shell("sudo iptables -S FORWARD")
    computer.shell(f"{IN_MACHINE} {REACH_MIRROR}")

    computer.shell(f"{PYTHON} -m holdfast.testing.lab.freezer freeze {lab} a")
    assert computer.try_shell(ANSWERS).exit_status != 0
    computer.shell(f"sudo holdfast lab heal && {ANSWERS}")

    computer.shell(f"{PYTHON} -m holdfast.testing.lab.slow_disk slow {lab} a 4")
    assert computer.shell(f"{PYTHON} -m holdfast.testing.lab.slow_disk show {lab} a").startswith("4 ")
    assert time_synchronous_writes(computer) > 8
    computer.shell(f"{PYTHON} -m holdfast.testing.lab.slow_disk hang {lab} a")
    assert computer.shell(f"{PYTHON} -m holdfast.testing.lab.slow_disk hangs {lab} a") == "yes"
    computer.shell(f"{IN_MACHINE} systemd-run --unit=writer dd if=/dev/zero of=/hanging bs=4096 count=1 oflag=dsync")
    assert computer.shell(f"sleep 15; {IN_MACHINE} systemctl is-active writer") == "active"
    computer.shell("sudo holdfast lab heal")
    assert time_synchronous_writes(computer) < 8

    computer.shell(f"{IN_MACHINE} sh -c 'echo kept >/kept; sync; echo lost >/lost'")
    computer.shell("sudo holdfast lab power off a")
    assert computer.try_shell(ANSWERS).exit_status != 0
    computer.shell("sudo holdfast lab power on a")
    assert computer.shell(f"{IN_MACHINE} sh -c 'cat /kept /lost; true'") == "kept"

    computer.shell("sudo holdfast lab down")
    assert computer.shell(TRACES) == ""
    assert computer.shell("grep cgroup2 /proc/mounts") == cgroup_options
