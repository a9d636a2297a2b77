"""One machine: its disk, its start, its end."""

import resource
import secrets
import shutil
import socket
from pathlib import Path

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, PublicFormat

from holdfast.lab import disk, guest, image, memory, namespaces, network, topology
from holdfast.lab.computer import LABS, MOUNT_CGROUPS, PRIVATE_MOUNTS, detach, run, systemd_host
from holdfast.lab.plan import (
    LabError,
    LabPlan,
    MachinePlan,
    bridge_name,
    gateway,
    machine_id,
    network_of,
    prefix_length,
)
from holdfast.lab.processes import directory
from holdfast.model.memory_budget import LIMIT_FILE

HOST_KEY = "etc/ssh/ssh_host_ed25519_key"

# What is no overlay in a machine, below /var/lib.
PLAIN = ("containers", "files")

# Machines share this computer's memory and see all of it. Their engines get the sizes of a server with so much.
SIZED_AS_MB = 1024

# Runs in a mount namespace of its own, so the machine's mounts end with the machine.
# Arguments: console log, overlay options, mount point, where `PLAIN` folders are, cgroup or nothing, then the
# command to become.
LAUNCH = f"""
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

# Runs in a network namespace of its own, so the machine's cables end with the machine.
# Arguments: the provider's namespace, lines for `ip` here and there, then the command to become.
PLUG_IN = """
set -eu
echo "$2" | ip -batch -
echo "$3" | ip -netns "$1" -batch -
shift 3
exec "$@"
"""

# Without the first option, the machine may configure neither its cards nor their settings.
OWN_NETWORK = ("--private-network", "--network-namespace-path=/proc/self/ns/net")

# Arguments: the cgroup to remove with all below it. A process that is ending has lost its command line, by which
# machines are recognised, a moment before it leaves its cgroup: wait for that, 5 s at most.
REMOVE_CGROUPS = f"""{MOUNT_CGROUPS}
tries=0
while [ $tries -lt 250 ] && grep -qs 'populated 1' "/sys/fs/cgroup/$1/cgroup.events"; do
  sleep 0.02
  tries=$((tries + 1))
done
[ ! -d "/sys/fs/cgroup/$1" ] || find "/sys/fs/cgroup/$1" -depth -type d -exec rmdir {{}} +
rmdir /sys/fs/cgroup/holdfast 2>/dev/null || true
"""

NETWORK_FILE = """[Match]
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


# A build in a container wants more open files and processes than this computer may allow anybody.
CONTAINERS_FILE = """[containers]
default_ulimits = ["nofile={0}:{0}", "nproc={1}:{1}"]
"""


def names(lab: str) -> list[str]:
    """The machines of `lab` that have a disk."""
    return sorted(path.name for path in (LABS / lab / "machines").glob("*") if not path.name.startswith("."))


def create(plan: LabPlan, machine: MachinePlan, image_name: str, disk_gb: int) -> None:
    """Make the machine's disk with its identity: all of it or nothing."""
    host = machine.name
    place = directory(plan.name, host)
    draft = place.with_name(f".{host}.tmp")
    shutil.rmtree(draft, ignore_errors=True)
    upper = draft / "upper"
    for part in (upper, draft / "work", draft / "root"):
        _make_directory(part)
    _make_directory(upper / "root", 0o700)
    _make_directory(upper / "root/.ssh", 0o700)
    _write(draft / "image", image_name)
    _write(upper / "etc/machine-id", secrets.token_hex(16) + "\n")
    _write(upper / "etc/hostname", host + "\n")
    _write(upper / "root/.ssh/authorized_keys", plan.authorized_key.strip() + "\n", 0o600)
    _write(upper / "etc/containers/containers.conf.d/lab.conf", CONTAINERS_FILE.format(*_most()))
    private, public = _host_key()
    _write(upper / f"{HOST_KEY}.pub", f"{public} root@{host}\n")
    _write(upper / HOST_KEY, private, 0o600)
    if plan.plays_provider:
        _provision(upper, plan, machine)
    disk.make(draft, disk_gb)
    draft.rename(place)


def _provision(upper: Path, plan: LabPlan, machine: MachinePlan) -> None:
    for path, text in guest.files(plan, machine).items():
        _write(upper / path, text, 0o600)
    for path, target in guest.links(plan).items():
        _make_directory((upper / path).parent)
        (upper / path).symlink_to(target)


def _most() -> list[int]:
    return [resource.getrlimit(each)[1] for each in (resource.RLIMIT_NOFILE, resource.RLIMIT_NPROC)]


def _make_directory(path: Path, mode: int = 0o755) -> None:
    """The mode is set, not asked for: the caller's umask must not reach into a machine."""
    if not path.is_dir():
        _make_directory(path.parent)
        path.mkdir()
        path.chmod(mode)


def _write(path: Path, text: str, mode: int = 0o644) -> None:
    _make_directory(path.parent)
    path.touch(mode=0o600)
    path.write_text(text)
    path.chmod(mode)


def _host_key() -> tuple[str, str]:
    key = Ed25519PrivateKey.generate()
    private = key.private_bytes(Encoding.PEM, PrivateFormat.OpenSSH, NoEncryption())
    public = key.public_key().public_bytes(Encoding.OpenSSH, PublicFormat.OpenSSH)
    return private.decode(), public.decode()


def start(plan: LabPlan, machine: MachinePlan) -> None:
    """Power the machine on; it goes on booting after this returns. Raises LabError."""
    place = directory(plan.name, machine.name)
    name = (place / "image").read_text()
    if not image.is_built(name):
        raise LabError(f"machine {machine.name}: its image {name} was removed; lab down, then up")
    network.remove_cables(plan.name, [machine.name])
    if plan.plays_provider:
        nspawn = [*_cabled(plan, machine), *nspawn_argv(plan.name, machine.name, cabled=True)]
    else:
        _write(place / "upper/etc/systemd/network/10-host0.network", _network_file(plan, machine))
        nspawn = nspawn_argv(plan.name, machine.name)
    _write(place / "upper/etc/resolv.conf", network.resolv_conf())
    _write(place / f"upper{LIMIT_FILE}", f"{SIZED_AS_MB}\n")
    command = [*_launcher(plan.name, machine.name, name), *nspawn]
    if systemd_host():
        run([*_unit_argv(plan.name, machine.name), *command])
    else:
        detach(command)


def _cabled(plan: LabPlan, machine: MachinePlan) -> list[str]:
    """The words before a command that needs a network of its own, with the machine's cards."""
    there, own = namespaces.provider(plan.name), topology.cards(plan, machine)
    made = (f"link add {one.name} address {one.mac} type veth peer name {one.link} netns {there}" for one in own)
    plugged = (f"link set {one.link} mtu {one.mtu} master {one.bridge} up" for one in own)
    return ["unshare", "--net", "--", "sh", "-c", PLUG_IN, "holdfast-lab", there, "\n".join(made), "\n".join(plugged)]


def _network_file(plan: LabPlan, machine: MachinePlan) -> str:
    own = network_of(plan, machine)
    return NETWORK_FILE.format(
        mtu=network.uplink_mtu(), address=machine.address, prefix=prefix_length(own), gateway=gateway(plan, own)
    )


def _launcher(lab: str, host: str, image_name: str) -> list[str]:
    place = directory(lab, host)
    upper, work = disk.layers(place)
    overlay = f"{image.lowerdir(image_name)},upperdir={upper},workdir={work}"
    group = "" if systemd_host() else f"holdfast/{lab}/{host}"
    arguments = [str(place / "console.log"), overlay, str(place / "root"), str(disk.plain(place)), group]
    accounted = () if systemd_host() else memory.launcher(lab, host)
    return [*accounted, *PRIVATE_MOUNTS, *disk.launcher(place), "sh", "-c", LAUNCH, "holdfast-lab", *arguments]


def nspawn_argv(lab: str, host: str, cabled: bool = False) -> list[str]:
    """The command that is the machine. ``cabled``: it is started in a network namespace that has its cards."""
    return [
        "systemd-nspawn",
        f"--directory={directory(lab, host) / 'root'}",
        "--boot",
        "--quiet",
        f"--machine={machine_id(lab, host)}",
        f"--hostname={host}",
        "--register=no",
        "--keep-unit",
        "--settings=no",
        *(OWN_NETWORK if cabled else (f"--network-bridge={bridge_name(lab)}",)),
        "--capability=CAP_IPC_LOCK",
        # The kernel makes no overlay over another one, and containers are overlays. Files that servers share have
        # attributes that an overlay keeps for itself.
        *(f"--bind={disk.plain(directory(lab, host))}/{name}:/var/lib/{name}" for name in PLAIN),
        *(("--bind=/dev/fuse",) if Path("/dev/fuse").exists() else ()),
        # They get a keyring and rules for devices.
        "--system-call-filter=add_key keyctl bpf",
        "--resolv-conf=off",
        "--timezone=off",
        "--link-journal=no",
        "--console=pipe",
        "--kill-signal=SIGRTMIN+3",
    ]


def _unit_argv(lab: str, host: str) -> list[str]:
    # A name of its own for every start: systemd may still be putting the last start's unit away.
    unit = f"holdfast-lab-{machine_id(lab, host)}-{secrets.token_hex(4)}"
    return [
        *("systemd-run", "--quiet", "--collect", f"--unit={unit}"),
        f"--description=Holdfast lab {lab}, machine {host}",
        *("--property=Delegate=yes", "--property=KillMode=mixed", "--property=TasksMax=infinity", "--"),
    ]


def remove_cgroups(lab: str) -> None:
    """Remove the control groups of a lab whose machines are all off."""
    if not systemd_host():
        run([*PRIVATE_MOUNTS, "sh", "-c", REMOVE_CGROUPS, "holdfast-lab", f"holdfast/{lab}"])
    for host in names(lab):
        memory.remove_group(lab, host)


def answers_ssh(address: str, timeout_s: float = 0.5) -> bool:
    """Whether an SSH server greets at `address`."""
    try:
        with socket.create_connection((address, 22), timeout=timeout_s) as connection:
            connection.settimeout(timeout_s)
            return connection.recv(4) == b"SSH-"
    except OSError:
        return False


def console_tail(lab: str, host: str, lines: int = 10) -> str:
    """The last lines the machine printed on its console."""
    log = directory(lab, host) / "console.log"
    return "\n".join(log.read_text(errors="replace").splitlines()[-lines:]) if log.exists() else ""
