"""Two PostgreSQL servers as plain processes on the loopback address: an old one, and a new one that follows it.

Versions that this computer lacks are installed from conda-forge into `CACHE`, if it has micromamba.
"""

import os
import secrets
import shutil
import socket
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path

import pytest

from holdfast.core.contract.hooks.live_import import Command, Examination, Fence, FollowJob
from holdfast.engines.database.postgres.service.following import PostgresFollower
from holdfast.host import commands
from holdfast.host.shells import LocalShell
from holdfast.host.waiting import wait_until
from holdfast.testing.lab.computer import IMAGES
from holdfast.testing.lab.image import METADATA_FILE, lowerdir

CACHE = Path(os.environ.get("HOLDFAST_POSTGRES_CACHE", "/var/cache/holdfast-tests"))
COMMON_SETTINGS = ("listen_addresses=127.0.0.1", "shared_buffers=32MB", "fsync=off")
OLD_SETTINGS = ("wal_level=logical", "max_prepared_transactions=2")
# As in a cluster.
NEW_SETTINGS = ("wal_retrieve_retry_interval=1s", "wal_receiver_timeout=5s", "wal_receiver_status_interval=1s")


def find_programs(version: int) -> Path:
    """Return the folder of a version's programs, or skip the test."""
    for folder in (Path(f"/usr/lib/postgresql/{version}/bin"), CACHE / f"postgresql-{version}/bin"):
        if (folder / "postgres").exists():
            return folder
    if not shutil.which("micromamba"):
        pytest.skip(f"needs PostgreSQL {version}, or micromamba to install it")
    create = ("micromamba", "create", "-qy", "-p", folder.parent, "-c", "conda-forge", f"postgresql={version}")
    subprocess.run(create, check=True)
    return folder


class Server(LocalShell):
    """A server with its data and socket in ``folder``, and the `Shell` of its imagined host."""

    def __init__(self, programs: Path, folder: Path) -> None:
        self.programs, self.folder, self.data = programs, folder, folder / "data"
        with socket.create_server(("127.0.0.1", 0)) as listener:
            self.port = listener.getsockname()[1]

    def wrap(self, command: Command) -> tuple[str, ...]:
        """Return a command line whose client programs find this server."""
        variables = (f"PATH={self.programs}:/usr/bin:/bin", f"PGHOST={self.folder}", f"PGPORT={self.port}")
        argv = ("env", *variables, f"PG_CLUSTER_CONF_ROOT={self.folder}/etc", *command.argv)
        return super().wrap(replace(command, argv=argv))

    def call(self, *argv: str | Path, stdin: str = "") -> str:
        """Run a program as the server's system user."""
        return self.run(Command(tuple(map(str, argv)), stdin, "postgres")).strip()

    def sql(self, text: str, database: str = "postgres", user: str = "postgres") -> str:
        """Run a script in a session with default settings."""
        return self.call("psql", "-XqAt", "-vON_ERROR_STOP=1", "-d", database, "-U", user, stdin=text)

    def control(self, *args: str) -> None:
        """Run pg_ctl."""
        self.call("pg_ctl", "-D", self.data, "-l", self.folder / "log", *args)

    def configure(self, *settings: str) -> None:
        """Add settings, given as NAME=VALUE, to the configuration file."""
        own_settings = (f"port={self.port}", f"unix_socket_directories={self.folder}", *COMMON_SETTINGS)
        with (self.data / "postgresql.conf").open("a") as file:
            file.writelines("{}='{}'\n".format(*setting.split("=")) for setting in (*own_settings, *settings))

    def start_new(self, *settings: str) -> None:
        """Create and start the server. Logins over TCP need a password."""
        self.call(
            "initdb", "-N", "-E", "UTF8", "--locale=C.UTF-8", "--auth-local=trust", "--auth-host=md5", self.data
        )
        self.configure(*settings)
        self.control("start")


class DebianServer(Server):
    """A server that runs Debian's own build, in a read-only view of a lab image that has it."""

    SCRIPT = """root=$1; mount -t overlay overlay -o "$2" "$root" || exit; shift 2
        for path in /dev /proc /tmp /etc/passwd /etc/group; do mount --rbind $path "$root$path" || exit; done
        exec chroot "$root" "$@"
    """

    def __init__(self, version: int, folder: Path) -> None:
        super().__init__(Path(f"/usr/lib/postgresql/{version}/bin"), folder)
        images = (path.parent.name for path in IMAGES.glob(f"*/{METADATA_FILE}"))
        self.image = next((name for name in images if (IMAGES / f"{name}/rootfs{self.programs}/initdb").exists()), "")
        if not self.image:
            pytest.skip(f"needs a lab image with PostgreSQL {version}, which other lab tests build")
        (folder / "root").mkdir()

    def wrap(self, command: Command) -> tuple[str, ...]:
        """Return a command line that runs inside the image."""
        arguments = (f"{self.folder}/root", lowerdir(self.image), *super().wrap(command))
        return ("unshare", "--mount", "sh", "-c", self.SCRIPT, "sh", *arguments)


@contextmanager
def server(version: int, *, from_image: bool = False) -> Iterator[Server]:
    """Yield a server that has no data yet. Afterwards it is stopped and removed."""
    if os.geteuid() or not commands.run(("id", "postgres"), 10.0).ok:
        pytest.skip("needs root, and the system user postgres")
    with tempfile.TemporaryDirectory(prefix="holdfast-pg-") as folder:
        shutil.chown(folder, "postgres")
        instance = DebianServer(version, Path(folder)) if from_image else Server(find_programs(version), Path(folder))
        try:
            yield instance
        finally:
            if (instance.data / "postmaster.pid").exists():
                instance.control("stop", "-m", "immediate")


@dataclass
class Move:
    """One live import, whose steps are called in the order of the real workflow.

    On both servers, the database and its owner are called ``name``.
    """

    old: Server
    new: Server
    name: str
    job: FollowJob
    undo: dict[str, tuple[Command, ...]]

    @classmethod
    def create(cls, old: Server, new: Server, database_options: str = "") -> "Move":
        """Create an empty database on both servers."""
        token = secrets.token_hex(4)
        name = f"shop-{token}"
        for instance, options in ((old, database_options), (new, "")):
            instance.sql(f'CREATE ROLE "{name}" LOGIN; CREATE DATABASE "{name}" OWNER "{name}" {options};')
        # As in a Holdfast cluster.
        old.sql(f'REVOKE ALL ON DATABASE "{name}" FROM PUBLIC;')
        return cls(old, new, name, FollowJob(token, name, 0, old.port, secrets.token_hex(16), name, {}), {})

    @property
    def follower(self) -> PostgresFollower:
        """A new object each time, as after a kill."""
        settings = {"bin_dir": str(self.new.programs), "port": str(self.new.port)}
        return PostgresFollower(replace(self.job, settings=settings), self.old, self.new)

    def on_old(self, text: str, user: str = "") -> str:
        """Run a script on the old database, by default as its owner."""
        return self.old.sql(text, self.name, user or self.name)

    def on_new(self, text: str, user: str = "") -> str:
        """Run a script on the new database, by default as its owner."""
        return self.new.sql(text, self.name, user or self.name)

    def run_on_old(self, steps: tuple[Command, ...]) -> None:
        """Run commands on the old server."""
        for command in steps:
            self.old.run(command)

    def prepare(self) -> Examination:
        """Examine the old database, and make the changes that it needs."""
        examination = self.follower.examine()
        assert not examination.refusals
        self.job = replace(self.job, source_port=examination.port, facts=examination.facts)
        for change in examination.changes:
            self.undo.setdefault(change.description, change.undo)
            self.run_on_old(change.apply)
        return examination

    def await_copy(self) -> None:
        """Follow until the first copy is complete."""
        wait_until("the first copy", lambda: self.follower.follow().is_copied, 90.0)

    def start(self, schema: str) -> None:
        """Fill the old database, prepare it and copy it."""
        self.on_old(schema)
        self.prepare()
        self.await_copy()

    def verify(self) -> Fence:
        """Run the steps before the pause."""
        assert self.follower.compare() == ()
        return self.follower.prepare_cutover()

    def cut_over(self) -> None:
        """Run a whole cutover."""
        self.run_on_old(self.verify().close)
        self.follower.drain(10.0)
        self.end(keep_data=True)

    def end(self, *, keep_data: bool) -> None:
        """Stop following, and undo the changes to the old server."""
        self.follower.stop(keep_data=keep_data)
        for steps in reversed(self.undo.values()):
            self.run_on_old(steps)
