"""One host's real engines with their generated settings, in a chroot of Debian with a network of its own.

It needs root and mmdebstrap, but no lab. There is no systemd: the rig runs the commands of units itself.
"""

import ctypes
import os
import re
import shlex
import signal
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from hashlib import sha256
from pathlib import Path

from holdfast.common.debian import STABLE
from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import Directory, File, User, fill_values
from holdfast.core.contract.programs import CURRENT_VERSION, program_sources
from holdfast.core.design.design import Design
from holdfast.host.locks import hold_lock
from holdfast.state.authority import CertifiedKey

CACHE = Path(os.environ.get("XDG_CACHE_HOME", "/var/cache"), "holdfast-test-rig")
PACKAGES = (
    *("ca-certificates", "curl", "haproxy", "nginx", "postgresql", "prometheus", "python3", "syslog-ng-core"),
    *("syslog-ng-mod-http", "systemd", "victoria-metrics"),
)
# The engines to which applications connect, and Debian's clients for them.
CLIENT_PACKAGES = (
    *("ca-certificates", "exim4-daemon-light", "haproxy", "iproute2", "mariadb-server", "nodejs", "php-cli"),
    *("php-doctrine-dbal", "php-illuminate-database", "php-illuminate-redis", "php-mysql", "php-pgsql", "php-predis"),
    *("php-redis", "php-symfony-cache", "php-symfony-redis-messenger", "postgresql", "python3-mysqldb"),
    "valkey-server",
)
BUILD_TIMEOUT_S = 1800.0
SETUP = """set -eu
mount -t tmpfs rig "$1"; cd "$1"; mkdir upper work root
mount -t overlay rig -o "lowerdir=$2,upperdir=upper,workdir=work" root
mount -t proc proc root/proc; mount -t sysfs -o ro sys root/sys; mount -t cgroup2 -o ro cgroup root/sys/fs/cgroup
ip link set lo up
echo ready; exec cat
"""


def debian_root(package_names: tuple[str, ...] = PACKAGES) -> Path:
    """Return a folder with Debian and some packages, which is made once."""
    packages = ",".join(package_names)
    root, draft = CACHE / f"{STABLE.codename}-{sha256(packages.encode()).hexdigest()[:12]}", CACHE / "draft"
    # The lock may be held for minutes, by the build of another folder.
    if root.exists():
        return root
    CACHE.mkdir(parents=True, exist_ok=True)
    with hold_lock(CACHE / "lock", BUILD_TIMEOUT_S):
        if not root.exists():
            # A build that was killed may have left this computer's /dev/shm and /sys mounted in its folder.
            subprocess.run(("rm", "-rf", "--one-file-system", draft), check=True)
            options = ("--variant=essential", f"--include={packages}", "--dpkgopt=force-unsafe-io")
            subprocess.run(("mmdebstrap", "--quiet", *options, STABLE.codename, draft), check=True)
            draft.rename(root)
    return root


def make_values(design: Design, root: CertifiedKey, own: CertifiedKey) -> dict[str, str]:
    """Return values for a design's files, in which one authority and one certificate serve all purposes."""
    values = {secret.name: "unused" for secret in design.secrets()}
    for certificate in design.certificates():
        values |= {f"{certificate.name}.crt": own.certificate, f"{certificate.name}.key": own.key}
        values[f"{certificate.authority}.crt"] = root.certificate
    return values


class Rig:
    """``root`` is the chroot as this computer sees it; ``enter`` runs a program of this computer in its network."""

    def __init__(self, pid: int, folder: Path) -> None:
        self.pid = pid
        self.root = Path(f"/proc/{pid}/root{folder}/root")
        self.enter = ("nsenter", f"--target={pid}", "--net")
        self._chroot = (*self.enter, "--mount", "chroot", f"{folder}/root")
        self._network = Path(f"/proc/{pid}/ns/net")
        self._log = folder.with_suffix(".log")
        self.processes: dict[str, subprocess.Popen[bytes]] = {}

    def run(self, *argv: str, stdin: str = "", check: bool = True) -> subprocess.CompletedProcess[str]:
        done = subprocess.run((*self._chroot, *argv), input=stdin, capture_output=True, text=True, timeout=600)
        assert not (check and done.returncode), done.stdout + done.stderr
        return done

    @contextmanager
    def network(self) -> Iterator[None]:
        """Move this thread, and what it starts, into the rig's network."""
        libc = ctypes.CDLL(None)
        with Path("/proc/thread-self/ns/net").open() as former, self._network.open() as inner:
            assert not libc.setns(inner.fileno(), 0)
            try:
                yield
            finally:
                assert not libc.setns(former.fileno(), 0)

    def write(self, path: str, text: str) -> None:
        self.run("sh", "-c", 'mkdir -p "${0%/*}" && cat > "$0"', path, stdin=text)

    def read(self, path: str) -> str:
        return self.run("cat", path, check=False).stdout

    def install(self, design: Design, member: Member, values: dict[str, str]) -> None:
        """Make a member's users, folders and files."""
        for part in design.parts[member]:
            if isinstance(part, User):
                self.run("useradd", "--system", f"--groups={','.join(part.groups)}", part.name, check=False)
            elif isinstance(part, Directory):
                self.run("install", "-d", "-o", part.owner, "-g", part.group, "-m", f"{part.mode:o}", part.path)
            elif isinstance(part, File):
                self.write(part.path, fill_values(part.content, values))
                self.run("chown", f"{part.owner}:{part.group}", part.path)
                Path(f"{self.root}{part.path}").chmod(part.mode)

    def install_program(self) -> None:
        """Install Holdfast's program, which launchers start."""
        for name, source in program_sources().items():
            path = Path(f"{self.root}{CURRENT_VERSION}", name)
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(source)

    def start(self, name: str, *argv: str, outside: bool = False) -> None:
        """Start a program of the chroot, or one from ``outside``."""
        with self._log.open("a") as log:
            command = (*(self.enter if outside else self._chroot), *argv)
            self.processes[name] = subprocess.Popen(command, stdout=log, stderr=log, start_new_session=True)

    def start_unit(self, unit: str) -> None:
        """Run a unit's commands as its user. Its output reaches the journal by its SyslogIdentifier only."""
        text = self.read(f"/etc/systemd/system/{unit}").replace("\\\n", "").replace("$$", "$")
        settings = dict(re.findall(r"^(\w+)=(.*)$", text, re.MULTILINE))
        user = settings["User"]
        folders = (f"/var/lib/{settings['StateDirectory']}", f"/run/{settings['RuntimeDirectory']}")
        self.run("install", "-d", "-o", user, *folders)
        as_user = ("setpriv", f"--reuid={user}", f"--regid={user}", "--init-groups")
        self.run(*as_user, *shlex.split(settings.get("ExecStartPre", "true")))
        to_journal = ("systemd-cat", f"--identifier={settings.get('SyslogIdentifier', unit)}")
        self.start(unit, *as_user, *to_journal, *shlex.split(settings["ExecStart"]))

    def stop(self, name: str, how: int = signal.SIGTERM) -> None:
        process = self.processes.pop(name)
        if process.poll() is None:
            os.killpg(process.pid, how)
        process.wait(120)


def connect_networks(rigs_by_address: dict[str, Rig]) -> None:
    """Join the networks of rigs by a bridge in the first one."""

    def configure(rig: Rig, *lines: str) -> None:
        subprocess.run((*rig.enter, "ip", "-batch", "-"), input="\n".join(lines), text=True, check=True)

    first, *others = rigs_by_address.values()
    configure(first, "link add name lan type bridge")
    for number, rig in enumerate(others):
        cable = f"link add name port{number} type veth peer name lan netns {rig.pid}"
        configure(first, cable, f"link set port{number} master lan up")
    for address, rig in rigs_by_address.items():
        configure(rig, f"address add {address}/8 dev lan", "link set lan up")


@contextmanager
def running_rig(folder: Path, design: Design, packages: tuple[str, ...] = PACKAGES) -> Iterator[Rig]:
    """Yield a rig in which the first host's name and address lead to loopback. ``folder`` must not exist."""
    folder.mkdir()
    argv = ("unshare", "--mount", "--net", "--cgroup", "sh", "-c", SETUP, "sh", folder, debian_root(packages))
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as holder:
        assert holder.stdout
        assert holder.stdout.readline() == b"ready\n"
        rig, host = Rig(holder.pid, folder), design.spec.hosts[0]
        try:
            subprocess.run((*rig.enter, "ip", "address", "add", f"{host.address}/32", "dev", "lo"), check=True)
            rig.write("/etc/hosts", f"127.0.0.1 localhost\n{host.address} {host.name}\n")
            yield rig
        finally:
            for name in list(rig.processes):
                rig.stop(name, signal.SIGKILL)
