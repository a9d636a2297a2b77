"""Create, start and clean up one machine of a lab."""

import resource
import secrets
import shutil
import socket
from pathlib import Path

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, PublicFormat

from holdfast.core.contract.memory_budget import LIMIT_FILE
from holdfast.host.disks import SIMULATED_DISK_MARKER
from holdfast.testing.lab import disk, guest, image, memory, namespaces, network, topology
from holdfast.testing.lab.computer import (
    LABS,
    MOUNT_CGROUPS,
    PRIVATE_MOUNTS,
    detach,
    is_systemd_host,
    run,
    script_argv,
)
from holdfast.testing.lab.plan import (
    LabError,
    LabPlan,
    MachinePlan,
    bridge_name,
    find_network,
    gateway,
    machine_id,
    prefix_length,
)
from holdfast.testing.lab.processes import machine_directory

HOST_KEY = "etc/ssh/ssh_host_ed25519_key"

# A machine's root is an overlay file system on top of its image. These directories in /var/lib bypass the overlay.
PLAIN_DIRS = ("containers", "files")

# Every machine sees all of this computer's memory, but must share it with the other machines. Engines are therefore
# sized as if each machine had only this much.
ASSUMED_MEMORY_MB = 1024

# Runs in a private mount namespace, so the machine's mounts disappear when the machine stops.
# Arguments: console log, overlay options, mount point, parent of the `PLAIN_DIRS`, cgroup or "", then the
# command to exec.
LAUNCH_SCRIPT = f"""
set -eu
exec >"$1" 2>&1 </dev/null
mount -t overlay overlay -o "$2" "$3"
mkdir -p "$4/containers" "$4/files"
if [ -n "$5" ]; then
  {MOUNT_CGROUPS}
  mkdir -p "/sys/fs/cgroup/$5"
  echo 0 >"/sys/fs/cgroup/$5/cgroup.freeze"
  echo $$ >"/sys/fs/cgroup/$5/cgroup.procs"
fi
shift 5
exec "$@"
"""

# Runs in a private network namespace, so the machine's links are deleted when the machine stops. Arguments: the name
# of the provider's namespace, `ip` commands for the machine's namespace, `ip` commands for the provider's namespace,
# then the command to exec.
CONNECT_SCRIPT = """
set -eu
echo "$2" | ip -batch -
echo "$3" | ip -netns "$1" -batch -
shift 3
exec "$@"
"""

# Without --private-network, nspawn would not allow the machine to configure its own interfaces.
OWN_NETWORK_OPTIONS = ("--private-network", "--network-namespace-path=/proc/self/ns/net")

# Argument: the cgroup to remove recursively. The lab recognizes running machines by the command lines in /proc. An
# exiting process loses its command line slightly before it leaves its cgroup, so a machine that counts as off may
# still occupy the cgroup. The script therefore waits up to 5 s for the cgroup to become empty.
REMOVE_CGROUPS_SCRIPT = f"""{MOUNT_CGROUPS}
tries=0
while [ $tries -lt 250 ] && grep -qs 'populated 1' "/sys/fs/cgroup/$1/cgroup.events"; do
  sleep 0.02
  tries=$((tries + 1))
done
[ ! -d "/sys/fs/cgroup/$1" ] || find "/sys/fs/cgroup/$1" -depth -type d -exec rmdir {{}} +
rmdir /sys/fs/cgroup/holdfast 2>/dev/null || true
"""

NETWORK_TEMPLATE = """[Match]
Name=host0

[Link]
MTUBytes={mtu}

[Network]
Address={address}/{prefix}
Gateway={gateway}
LinkLocalAddressing=no
IPv6AcceptRA=no
# A restarted networkd must not take a floating address away.
KeepConfiguration=static
"""


# By default, a build in a container requests more open files and processes than this computer may allow. This
# configuration file makes it request this computer's hard limits instead.
CONTAINERS_CONF_TEMPLATE = """[containers]
default_ulimits = ["nofile={max_files}:{max_files}", "nproc={max_processes}:{max_processes}"]
"""


def machine_names(lab: str) -> list[str]:
    """Return the names of the machines of `lab` that have a disk."""
    return sorted(path.name for path in (LABS / lab / "machines").glob("*") if not path.name.startswith("."))


def create(plan: LabPlan, machine: MachinePlan, image_name: str, disk_gb: int) -> None:
    """Atomically create a machine's disk, with its host name, machine ID and SSH keys."""
    host = machine.name
    machine_dir = machine_directory(plan.name, host)
    draft = machine_dir.with_name(f".{host}.tmp")
    shutil.rmtree(draft, ignore_errors=True)
    upper = draft / "upper"
    for subdirectory in (upper, draft / "work", draft / "root"):
        _make_directory(subdirectory)
    _make_directory(upper / "root", 0o700)
    _make_directory(upper / "root/.ssh", 0o700)
    _write(draft / "image", image_name)
    _write(upper / "etc/machine-id", secrets.token_hex(16) + "\n")
    _write(upper / "etc/hostname", host + "\n")
    _write(upper / "root/.ssh/authorized_keys", plan.authorized_key.strip() + "\n", 0o600)
    _write(upper / "etc/containers/containers.conf.d/lab.conf", _render_containers_conf())
    private_key, public_key = _generate_host_key()
    _write(upper / f"{HOST_KEY}.pub", f"{public_key} root@{host}\n")
    _write(upper / HOST_KEY, private_key, 0o600)
    if plan.simulates_provider:
        _write_provider_files(upper, plan, machine)
    disk.create_image(draft, disk_gb)
    if not disk.has_image(draft):
        _write(draft / f"upper{SIMULATED_DISK_MARKER}", "")
    draft.rename(machine_dir)


def _write_provider_files(upper: Path, plan: LabPlan, machine: MachinePlan) -> None:
    for path, text in guest.guest_files(plan, machine).items():
        _write(upper / path, text, 0o600)
    for path, target in guest.guest_symlinks(plan).items():
        _make_directory((upper / path).parent)
        (upper / path).symlink_to(target)


def _render_containers_conf() -> str:
    _, max_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    _, max_processes = resource.getrlimit(resource.RLIMIT_NPROC)
    return CONTAINERS_CONF_TEMPLATE.format(max_files=max_files, max_processes=max_processes)


def _make_directory(path: Path, mode: int = 0o755) -> None:
    """Create a directory and its parents, with modes that do not depend on the caller's umask."""
    if not path.is_dir():
        _make_directory(path.parent)
        path.mkdir()
        path.chmod(mode)


def _write(path: Path, text: str, mode: int = 0o644) -> None:
    _make_directory(path.parent)
    path.touch(mode=0o600)
    path.write_text(text)
    path.chmod(mode)


def _generate_host_key() -> tuple[str, str]:
    key = Ed25519PrivateKey.generate()
    private_key = key.private_bytes(Encoding.PEM, PrivateFormat.OpenSSH, NoEncryption())
    public_key = key.public_key().public_bytes(Encoding.OpenSSH, PublicFormat.OpenSSH)
    return private_key.decode(), public_key.decode()


def start(plan: LabPlan, machine: MachinePlan) -> None:
    """Power a machine on, without waiting for it to boot. Raises LabError."""
    machine_dir = machine_directory(plan.name, machine.name)
    image_name = (machine_dir / "image").read_text()
    if not image.is_built(image_name):
        raise LabError(
            f"machine {machine.name}: its image {image_name} was removed; "
            "run `holdfast lab down`, then `holdfast lab up`"
        )
    network.remove_machine_links(plan.name, [machine.name])
    if plan.simulates_provider:
        nspawn = [*_network_prefix(plan, machine), *nspawn_argv(plan.name, machine.name, has_interfaces=True)]
    else:
        _write(machine_dir / "upper/etc/systemd/network/10-host0.network", _render_network_file(plan, machine))
        nspawn = nspawn_argv(plan.name, machine.name)
    _write(machine_dir / "upper/etc/resolv.conf", network.resolv_conf())
    _write(machine_dir / f"upper{LIMIT_FILE}", f"{ASSUMED_MEMORY_MB}\n")
    # Containers need this device. On a real server, udev makes it accessible to all users.
    _write(machine_dir / "upper/etc/tmpfiles.d/lab.conf", "z /dev/net/tun 0666\n")
    command = [*_launch_prefix(plan.name, machine.name, image_name), *nspawn]
    if is_systemd_host():
        run([*_unit_argv(plan.name, machine.name), *command])
    else:
        detach(command)


def _network_prefix(plan: LabPlan, machine: MachinePlan) -> list[str]:
    """Return the argv prefix that runs a command in a new network namespace with the machine's interfaces."""
    namespace, interfaces = namespaces.provider_namespace(plan.name), topology.machine_interfaces(plan, machine)
    create_lines = (
        f"link add {interface.name} address {interface.mac} type veth peer name {interface.link} netns {namespace}"
        for interface in interfaces
    )
    attach_lines = (
        f"link set {interface.link} mtu {interface.mtu} master {interface.bridge} up" for interface in interfaces
    )
    connect_argv = script_argv(CONNECT_SCRIPT, namespace, "\n".join(create_lines), "\n".join(attach_lines))
    return ["unshare", "--net", "--", *connect_argv]


def _render_network_file(plan: LabPlan, machine: MachinePlan) -> str:
    subnet = find_network(plan, machine)
    return NETWORK_TEMPLATE.format(
        mtu=network.uplink_mtu(), address=machine.address, prefix=prefix_length(subnet), gateway=gateway(plan, subnet)
    )


def _launch_prefix(lab: str, host: str, image_name: str) -> list[str]:
    machine_dir = machine_directory(lab, host)
    upper, work = disk.overlay_dirs(machine_dir)
    overlay = f"{image.lowerdir(image_name)},upperdir={upper},workdir={work}"
    cgroup = "" if is_systemd_host() else f"holdfast/{lab}/{host}"
    console_log, root, plain_dir = machine_dir / "console.log", machine_dir / "root", disk.plain_dir(machine_dir)
    launch_argv = script_argv(LAUNCH_SCRIPT, str(console_log), overlay, str(root), str(plain_dir), cgroup)
    cgroup_argv = () if is_systemd_host() else memory.cgroup_prefix(lab, host)
    return [*cgroup_argv, *PRIVATE_MOUNTS, *disk.mount_prefix(machine_dir), *launch_argv]


def nspawn_argv(lab: str, host: str, has_interfaces: bool = False) -> list[str]:
    """Return the command that runs a machine.

    If ``has_interfaces`` is true, the command runs in a network namespace that already has the machine's interfaces.
    """
    return [
        "systemd-nspawn",
        f"--directory={machine_directory(lab, host) / 'root'}",
        "--boot",
        "--quiet",
        f"--machine={machine_id(lab, host)}",
        f"--hostname={host}",
        "--register=no",
        "--keep-unit",
        "--settings=no",
        *(OWN_NETWORK_OPTIONS if has_interfaces else (f"--network-bridge={bridge_name(lab)}",)),
        "--capability=CAP_IPC_LOCK",
        # These directories bypass the machine's overlay. Containers use overlays themselves, which the kernel cannot
        # stack, and shared folders use extended attributes that an overlay reserves for itself.
        *(f"--bind={disk.plain_dir(machine_directory(lab, host))}/{name}:/var/lib/{name}" for name in PLAIN_DIRS),
        *(("--bind=/dev/fuse",) if Path("/dev/fuse").exists() else ()),
        # Containers need these system calls for the kernel's keyring, and for cgroup rules on device access.
        "--system-call-filter=add_key keyctl bpf",
        "--resolv-conf=off",
        "--timezone=off",
        "--link-journal=no",
        "--console=pipe",
        # This signal asks systemd for an orderly shutdown.
        "--kill-signal=SIGRTMIN+3",
    ]


def _unit_argv(lab: str, host: str) -> list[str]:
    # Each start gets a unique name: systemd may still be cleaning up the previous unit.
    unit = f"holdfast-lab-{machine_id(lab, host)}-{secrets.token_hex(4)}"
    return [
        # With the type "exec", the machine's process exists when systemd-run returns.
        *("systemd-run", "--quiet", "--collect", "--service-type=exec", f"--unit={unit}"),
        f"--description=Holdfast lab {lab}, machine {host}",
        *("--property=Delegate=yes", "--property=KillMode=mixed", "--property=TasksMax=infinity", "--"),
    ]


def remove_cgroups(lab: str) -> None:
    """Remove the cgroups of a lab whose machines are all off."""
    if not is_systemd_host():
        run([*PRIVATE_MOUNTS, *script_argv(REMOVE_CGROUPS_SCRIPT, f"holdfast/{lab}")])
    for host in machine_names(lab):
        memory.remove_cgroup(lab, host)


def answers_ssh(address: str, timeout_s: float = 0.5) -> bool:
    """Return whether an SSH server sends its banner at `address`."""
    try:
        with socket.create_connection((address, 22), timeout=timeout_s) as connection:
            return connection.recv(4) == b"SSH-"
    except OSError:
        return False


def console_tail(lab: str, host: str) -> str:
    """Return the last ten lines of a machine's console output."""
    log = machine_directory(lab, host) / "console.log"
    return "\n".join(log.read_text(errors="replace").splitlines()[-10:]) if log.exists() else ""
