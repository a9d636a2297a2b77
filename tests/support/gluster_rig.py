"""Real GlusterFS on several rigs, with Holdfast's program and settings. Their disks are ext4, but in memory."""

import re
import shlex
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import Certificate, Link, Step
from holdfast.core.contract.programs import CURRENT_VERSION, program_sources
from holdfast.core.design.design import Design
from holdfast.engines.files.gluster.build import (
    BRICK_PROGRAM,
    MOUNT_UNIT,
    RUN_FOLDER,
    SOCKET,
    UNIT_FOLDER,
    WITNESS_NAME,
    WITNESS_PORT,
)
from holdfast.engines.files.rsync.build import CACHED_MOUNT, CACHED_ROOT
from holdfast.host.waiting import wait_until
from holdfast.state import authority
from tests.support.rig import SETUP, Rig, connect_networks, debian_root, make_values

PACKAGES = ("attr", "glusterfs-server", "iproute2", "mount", "procps", "python3", "rsync", "socat")
# The shell stays the first process, so that it reaps the daemons, and all of them end with it.
SERVER_SETUP = SETUP.replace(
    "echo ready; exec cat",
    """mkfs.ext4 -q disk 4G > /dev/null; mkdir root/var/lib/files disk.d; mount -o loop disk disk.d
mkdir -m 1777 disk.d/tmp; mkdir disk.d/files
mount --bind disk.d/files root/var/lib/files; mount --bind disk.d/tmp root/var/tmp
mknod root/dev/fuse c 10 229; mkdir -p root/run/gluster
echo ready; cat; exit""",
)
LAYER, MOUNT, BRICK = "uploads", "/srv/files/uploads", "/var/lib/files/uploads"
WAIT_S = 120.0


class Server(Rig):
    """A rig with processes of its own, because Holdfast finds the brick process by its name."""

    def __init__(self, pid: int, folder: Path, design: Design, host: str) -> None:
        super().__init__(pid, folder)
        self.design, self.host = design, host
        own_processes = f"--pid=/proc/{pid}/ns/pid_for_children"
        self._chroot = (*self.enter, own_processes, "--mount", "chroot", f"{folder}/root")

    def shell(self, script: str) -> str:
        return self.run("bash", "-euc", script).stdout

    def python(self, code: str) -> str:
        """Run code that can import Holdfast's program."""
        return self.run("env", f"PYTHONPATH={CURRENT_VERSION}", "python3", "-c", code).stdout

    def argv(self, *argv: str) -> tuple[str, ...]:
        """Return the command with which this computer runs a command on the server."""
        return (*self._chroot, *argv)

    def start_glusterd(self) -> None:
        self.shell(f"{BRICK_PROGRAM} admit; glusterd --pid-file={RUN_FOLDER}/glusterd.pid")

    def stop_brick(self) -> None:
        self.shell(f"kill $(cat {RUN_FOLDER}/glusterd.pid) $(pidof glusterfsd)")
        wait_until("the brick to end", lambda: not self.shell("pidof glusterd glusterfsd || true"), WAIT_S)

    def start_command_of(self, unit: str, *replacements: tuple[str, str]) -> None:
        command = re.findall(r"^ExecStart=(.*)$", self.read(f"{UNIT_FOLDER}/{unit}"), re.MULTILINE)[0]
        for old, new in replacements:
            command = command.replace(old, new)
        self.start(unit, *shlex.split(f"{self._limit_capabilities(unit)} {command}"))

    def _limit_capabilities(self, unit: str) -> str:
        """Return the prefix that leaves a command only the capabilities that a unit allows."""
        match = re.search(r"^CapabilityBoundingSet=(.*)$", self.read(f"{UNIT_FOLDER}/{unit}"), re.MULTILINE)
        if not match:
            return ""
        names = (name.removeprefix("CAP_").lower() for name in match[1].split())
        return f"setpriv --bounding-set=-all,+{',+'.join(names)}"

    def run_steps(self, *subcommands: str) -> None:
        for part in self.design.parts[Member(LAYER, self.host)]:
            if isinstance(part, Step) and part.argv[1] in subcommands:
                self.run(*part.argv)

    def set_up(self, values: dict[str, str]) -> None:
        """Install the files of the shared folder, and start glusterd and the witness."""
        addresses = "".join(f"{host.address} {host.name}\n" for host in self.design.spec.hosts)
        self.write("/etc/hosts", f"127.0.0.1 localhost\n{addresses}")
        for path, source in program_sources().items():
            file = Path(f"{self.root}{CURRENT_VERSION}", path)
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_text(source)
        # The launchers write no bytecode.
        self.python("import holdfast.engines.files.gluster.service.brick")
        self.install(self.design, Member(LAYER, self.host), values)
        for part in self.design.parts[Member(LAYER, self.host)]:
            if isinstance(part, Link):
                self.run("ln", "-s", part.target, part.path)
        self.python("from holdfast.engines.files.gluster.service.identity import write_identity; write_identity()")
        self.run("ln", "-s", f"{RUN_FOLDER}/glusterd.socket", "/run/glusterd.socket")
        witness = f"{self._limit_capabilities(f'{WITNESS_NAME}@.service')} {BRICK_PROGRAM} witness"
        self.write("/run/witness", f"exec {witness} >&2\n")
        self.start("witness", "socat", f"TCP-LISTEN:{WITNESS_PORT},reuseaddr,fork", "EXEC:sh /run/witness,nofork")
        self.start_glusterd()

    def mount(self, unit: str = MOUNT_UNIT, path: str = MOUNT) -> None:
        self.run("mkdir", "-p", path)
        self.start_command_of(unit, (f"{SOCKET} --volfile-server-transport=unix", self.host))
        wait_until("the mount", lambda: path in self.read("/proc/mounts"), WAIT_S)


@contextmanager
def running_servers(folder: Path, design: Design) -> Iterator[dict[str, Server]]:
    """Yield the hosts of a design by name, with `LAYER` mounted and the applications' folders made."""
    root, servers = authority.new_authority("shop", authority.now()), dict[str, Server]()
    names = tuple(host.name for host in design.spec.hosts)
    own = authority.issue_certificate(root, Certificate("a", "a", dns=names), authority.now())
    values = make_values(design, root, own)
    with ExitStack() as stack:
        for name in names:
            (folder / name).mkdir()
            namespaces = ("unshare", "--mount", "--net", "--cgroup", "--pid", "--kill-child")
            argv = (*namespaces, "sh", "-c", SERVER_SETUP, "sh", folder / name, debian_root(PACKAGES))
            holder = subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
            servers[name] = server = Server(holder.pid, folder / name, design, name)
            stack.callback(lambda processes=server.processes: [each.wait(WAIT_S) for each in processes.values()])
            stack.enter_context(holder)
            assert holder.stdout
            assert holder.stdout.readline() == b"ready\n"
        connect_networks({design.spec.host(name).address: server for name, server in servers.items()})
        for server in servers.values():
            server.set_up(values)
            if Member(f"rsync-{LAYER}", server.host) in design.parts:
                server.install(design, Member(f"rsync-{LAYER}", server.host), values)
        for server in servers.values():
            server.run_steps("volume", "copy")
        for server in servers.values():
            server.mount()
            server.run_steps("folder")
            if Member(f"rsync-{LAYER}", server.host) in design.parts:
                server.mount(CACHED_MOUNT, CACHED_ROOT)
        yield servers
