"""A plain Debian 12 server beside a lab cluster: the server that a site moves in from."""

import shutil
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path

import pytest
from benchmarks.sizes.cluster import DISK_GB

from holdfast.common.debian import Debian
from holdfast.state.vault import FOLDER, LAB_KEY_FILE
from holdfast.testing.lab import machine
from holdfast.testing.lab.lab import Lab, LabPlan, MachinePlan
from holdfast.testing.lab.processes import machine_directory
from holdfast.testing.lab.steps import lab_of
from tests.support.lab.cluster import KEPT_LAB, LabCluster

# One image serves all tests. It starts none of these services.
PACKAGES = (
    *("cron", "curl", "locales", "nginx", "procps", "rsync"),
    *("mariadb-server", "postgresql"),
    *("php-curl", "php-fpm", "php-gd", "php-mbstring", "php-mysql", "php-pgsql", "php-xml"),
    *("python3-jinja2", "python3-psycopg", "python3-psycopg2", "python3-pymysql", "python3-starlette", "uvicorn"),
)
# What installing PostgreSQL does on a typical server. Its locale sorts differently from that of a Holdfast cluster.
CREATE_POSTGRES = "localedef -i en_US -f UTF-8 en_US.UTF-8 && pg_createcluster --locale=en_US.UTF-8 15 main"
# The overlay copies a file of the image to the machine's disk at its first write, and fdatasync does not make that
# step durable. A power cut would then lose committed transactions, so the databases' files are copied beforehand.
COPY_UP_DATABASES = "find /var/lib/postgresql /var/lib/mysql -type f -exec touch {} + && sync --file-system /"


@dataclass(frozen=True, slots=True)
class OldServer:
    """One machine in a cluster's lab that is no host of the cluster. ``key_file`` logs in as root."""

    lab: Lab
    key_file: Path

    @property
    def name(self) -> str:
        """The machine's name in the lab, and its host name."""
        return self.lab.plan.machines[0].name

    @property
    def address(self) -> str:
        """The IPv4 address, at which this computer and the cluster's hosts reach the server."""
        return self.lab.plan.machines[0].address

    @property
    def host_key(self) -> str:
        """The public SSH host key, as "ssh-ed25519 AAAA..."."""
        return " ".join(self.run("cat", f"/{machine.HOST_KEY}.pub").split()[:2])

    def run(self, *argv: str, stdin: str = "", timeout_s: float = 120.0, check: bool = True) -> str:
        """Run a command as root, without SSH, and return its standard output. With ``check``, it must succeed."""
        command = self.lab.shell_argv(self.name, argv)
        result = subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=timeout_s, check=False)
        if check and result.returncode:
            pytest.fail(f"{self.name}: {' '.join(argv)}: exit code {result.returncode}: {result.stderr}")
        return result.stdout

    def write(self, path: str, text: str) -> None:
        """Create or replace a file that all users can read, and its parent directories."""
        self.run("sh", "-c", 'umask 022 && mkdir -p "$(dirname "$0")" && cat > "$0"', path, stdin=text)

    def copy(self, source: Path, target: str) -> None:
        """Copy the contents of a directory of this computer into a directory of the server."""
        archive = subprocess.run(("tar", "-C", source, "-c", "."), capture_output=True, check=True, timeout=120)
        unpack = self.lab.shell_argv(self.name, ("sh", "-c", 'mkdir -p "$0" && tar -C "$0" -x', target))
        subprocess.run(unpack, input=archive.stdout, check=True, timeout=120)

    def enable(self, *units: str) -> None:
        """Start services, now and at every boot."""
        self.run("systemctl", "enable", "--now", *units)
        self.run("sync", "--file-system", "/")

    def power_off(self) -> None:
        """Cut the power. Data that was not flushed is lost."""
        self.lab.power_off(self.name)

    def power_on(self) -> None:
        """Boot the server, and wait until it answers SSH."""
        self.lab.power_on(self.name)

    def remove(self) -> None:
        """Delete the server and its disk."""
        self.power_off()
        shutil.rmtree(machine_directory(self.lab.plan.name, self.name))


def plan_old_server(beside: LabPlan, name: str, address: str, packages: Sequence[str] = ()) -> LabPlan:
    """Return a plan that adds only the old server to the lab ``beside``."""
    return replace(
        beside,
        machines=(MachinePlan(name, address),),
        # The gateway must keep its address.
        reserved=(*beside.reserved, *(host.address for host in beside.machines)),
        packages=(*PACKAGES, *packages),
        commands=(("sh", "-c", CREATE_POSTGRES),),
        debian=Debian.BOOKWORM,
    )


@contextmanager
def old_server(
    cluster: LabCluster, address: str, *units: str, name: str = "old", packages: Sequence[str] = ()
) -> Iterator[OldServer]:
    """Yield a running Debian 12 server at a free address of the cluster's network. The cluster's lab must exist.

    ``units`` are the services to enable, such as "postgresql", "mariadb", "nginx", "php8.2-fpm" or "cron".
    ``packages`` are installed besides `PACKAGES`. Afterwards the server is removed, unless the lab is kept
    (`KEPT_LAB`). `holdfast lab down` removes it too.
    """
    # `cluster.lab` may date from before the lab had its key.
    beside = lab_of(cluster.file, cluster.design).plan
    lab = Lab(plan_old_server(beside, name, address, packages), print)
    lab.up(DISK_GB)
    server = OldServer(lab, cluster.folder / FOLDER / LAB_KEY_FILE)
    try:
        server.run("sh", "-c", COPY_UP_DATABASES)
        if units:
            server.enable(*units)
        yield server
    finally:
        if not KEPT_LAB:
            server.remove()
