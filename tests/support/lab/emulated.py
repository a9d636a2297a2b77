"""Virtual machines as a provider makes them, under QEMU's software emulation: Debian's own kernel, and cloud-init."""

import json
import platform
import socket
import struct
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

import asyncssh

from holdfast.common.debian import STABLE
from holdfast.ssh.local import command_environment
from holdfast.testing.lab import guest, image, network
from holdfast.testing.lab.computer import find_program, isolated_argv, run
from holdfast.testing.lab.plan import LabPlan, MachinePlan, bridge_name, gateway, prefix_length

KERNEL = "linux-image-cloud-amd64"
PROGRAMS = {"qemu-system-x86_64": "qemu-system-x86", "debugfs": "e2fsprogs"}
# After the lab's own hooks, which would switch these off. The kernel is that of the last point release, so that
# Debian's security archive usually has a newer one. Strong compression and apt's translations only cost time.
AS_A_PROVIDER = f"""set -eu
cp --dereference --remove-destination /etc/resolv.conf "$1/etc/resolv.conf"
chroot "$1" apt-get install --yes --no-install-recommends {KERNEL}/{STABLE.codename} initramfs-tools udev kmod \\
    e2fsprogs zstd cloud-init netplan.io apparmor
echo MODULES=dep > "$1/etc/initramfs-tools/conf.d/modules"
echo COMPRESSLEVEL=1 > "$1/etc/initramfs-tools/conf.d/compression"
echo 'Acquire::Languages "none";' > "$1/etc/apt/apt.conf.d/50lab"
echo '/dev/vda / ext4 defaults 0 1' > "$1/etc/fstab"
echo 'datasource_list: [NoCloud]' > "$1/etc/cloud/cloud.cfg.d/90-lab.cfg"
"""
# Arguments: the disk, the tap device, its hardware address. It stands in for a boot loader: each boot takes the
# kernel that is newest on the disk. With two emulated processors, a kernel may panic while it patches its own code at
# boot ("Oops: int3"): it then boots again. With random addresses, QEMU may retranslate the same libraries for each
# process. No test cuts this computer's power, so nothing is flushed to its disk.
BOOT = """
while :; do
    for file in vmlinuz initrd.img; do
        newest=$(debugfs -R 'ls -p /boot' "$1" | cut -d / -f 6 | grep "^$file-" | sort -V | tail -n 1)
        debugfs -R "dump /boot/$newest $1.$file" "$1"
    done
    qemu-system-x86_64 -accel tcg -cpu Westmere -smp 2 -m 2048 -display none -no-reboot -serial "file:$1.console" \\
        -kernel "$1.vmlinuz" -initrd "$1.initrd.img" \\
        -append 'root=/dev/vda console=ttyS0 mitigations=off norandmaps panic=5' \\
        -drive "file=$1,format=raw,if=virtio,cache=unsafe" -device virtio-rng-pci \\
        -netdev "tap,id=card,ifname=$2,script=no,downscript=no" -device "virtio-net-pci,netdev=card,mac=$3" || exit
done
"""
# Its first process takes all others with it.
OWN_PROCESSES = ("setpriv", "--pdeathsig", "KILL", "--", "unshare", "--pid", "--fork", "--kill-child=KILL", "--")
BUILT_WITHIN_S = 1800
# Seconds from 1900, where NTP begins, to 1970.
NTP_EPOCH_S = 2_208_988_800


@dataclass(frozen=True, slots=True)
class Emulated:
    """Running machines, and the folder with their disks."""

    plan: LabPlan
    folder: Path

    def evidence(self) -> str:
        """The last lines on each console."""
        consoles = sorted(self.folder.glob("*.console"))
        return "\n".join(f"--- {path.name}\n{path.read_text(errors='replace')[-3000:]}" for path in consoles)


@contextmanager
def emulated(plan: LabPlan, folder: Path, prepare: Callable[[Path], None] | None = None) -> Iterator[Emulated]:
    """Start the machines of a plan on a lab's bridge, whose gateway tells the time; remove them afterwards.

    ``prepare`` may change the machines' common root directory before their disks are made from it.
    """
    assert platform.machine() == "x86_64", "the disks are built with this computer's own processor"
    missing_packages = [package for name, package in PROGRAMS.items() if not find_program(name)]
    assert not missing_packages, f"apt-get install {' '.join(missing_packages)}"
    root = folder / "root"
    *options, suite = image.bootstrap_argv(plan.debian)
    # The packages of the design come before the hooks: unpacking them in emulation would take an hour.
    argv = [*options, f"--include={','.join(plan.packages)}", f"--customize-hook={AS_A_PROVIDER}", suite, str(root)]
    subprocess.run(argv, env=command_environment(), check=True, timeout=BUILT_WITHIN_S)
    # With fresh lists, a machine's own `apt-get update` has little left to do.
    run_in_root(root, "apt-get", "update", "-qq")
    for command in plan.commands:
        run_in_root(root, *command)
    if prepare:
        prepare(root)
    (root / "etc/resolv.conf").write_text(network.resolv_conf())
    with ExitStack() as stack:
        stack.callback(network.remove, plan.name, print)
        network.ensure(plan, print)
        stack.enter_context(_time_server(gateway(plan)))
        for number, machine in enumerate(plan.machines):
            disk, tap, mac = folder / machine.name, f"hq-{machine.name}", f"52:54:00:00:00:{number + 1:02x}"
            _seed(root / guest.CLOUD_INIT_SEED_DIR, plan, machine, mac)
            run(["mkfs.ext4", "-q", "-d", str(root), str(disk), "8G"])
            stack.callback(network.remove_link, tap)
            run(["ip", "tuntap", "add", tap, "mode", "tap"])
            run(["ip", "link", "set", tap, "master", bridge_name(plan.name), "up"])
            boot = [*OWN_PROCESSES, "sh", "-c", BOOT, "boot", str(disk), tap, mac]
            process = stack.enter_context(subprocess.Popen(boot, stdin=subprocess.DEVNULL, env=command_environment()))
            stack.callback(process.kill)
        yield Emulated(plan, folder)


def run_in_root(root: Path, *argv: str) -> None:
    """Run a command in a machine's root directory, at the speed of this computer."""
    # pip would otherwise trust only its own CAs, and not those that the image has copied from this computer.
    environment = {name: command_environment()[name] for name in ("PATH", "LC_ALL")}
    environment |= {"HOME": "/root", "PIP_CERT": "/etc/ssl/certs/ca-certificates.crt"}
    chroot_argv = isolated_argv('mount -t proc proc "$1/proc" && exec chroot "$@"', str(root), *argv)
    subprocess.run(chroot_argv, env=environment, check=True, timeout=BUILT_WITHIN_S)


def _seed(folder: Path, plan: LabPlan, machine: MachinePlan, mac: str) -> None:
    """Write what a provider tells cloud-init. JSON is YAML too."""
    card = {
        "match": {"macaddress": mac},
        "mtu": network.uplink_mtu(),
        "addresses": [f"{machine.address}/{prefix_length(plan.network)}"],
        "routes": [{"to": "0.0.0.0/0", "via": gateway(plan)}],
    }
    user = {"manage_etc_hosts": True, "disable_root": False, "ssh_authorized_keys": [plan.authorized_key]}
    folder.mkdir(parents=True, exist_ok=True)
    (folder / "meta-data").write_text(json.dumps({"instance-id": machine.name, "local-hostname": machine.name}))
    (folder / "user-data").write_text(f"#cloud-config\n{json.dumps(user)}\n")
    (folder / "network-config").write_text(json.dumps({"version": 2, "ethernets": {"card": card}}))


def ntp_reply(request: bytes, now_s: float) -> bytes:
    """Return the answer of a server of stratum 1 (RFC 5905)."""
    now = struct.pack("!Q", int((now_s + NTP_EPOCH_S) * 2**32))
    return struct.pack("!BBbb8x4s", 0x24, 1, 4, -20, b"LOCL") + now + request[40:48] + now + now


@contextmanager
def _time_server(address: str) -> Iterator[None]:
    over = threading.Event()

    def serve() -> None:
        while not over.is_set():
            with suppress(TimeoutError):
                request, client = line.recvfrom(512)
                line.sendto(ntp_reply(request, time.time()), client)

    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as line:
        line.bind((address, 123))
        line.settimeout(0.5)
        thread = threading.Thread(target=serve)
        thread.start()
        try:
            yield
        finally:
            over.set()
            thread.join()


def write_ssh_key(folder: Path) -> str:
    """Write a new private key to the file ``key`` in a folder, and return its public key."""
    key = asyncssh.generate_private_key("ssh-ed25519")
    key.write_private_key(folder / "key")
    (folder / "key").chmod(0o600)
    return key.export_public_key().decode().strip()
