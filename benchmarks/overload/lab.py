"""The lab of the three applications, the visitors' addresses in it, and what its journals tell of a crowd."""

import re
import shutil
import subprocess
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import cached_property
from ipaddress import IPv4Network
from pathlib import Path
from tempfile import TemporaryDirectory

from benchmarks.overload.results import Figure
from benchmarks.overload.sites import HOSTS, SPEC, VIP, Site
from benchmarks.plan import HOLDFAST, ROOT, TIMEOUT_S, CommandError, healthy, machines_for, run, say, write_cluster
from benchmarks.price import WORDPRESS, read_admin_password
from holdfast.core.opening import open_design
from holdfast.testing.lab.plan import bridge_name
from holdfast.testing.lab.steps import lab_of

# Not in the machines' network: they would ask for each address by ARP, and the kernel remembers only 1,024.
VISITOR_NETWORK = IPv4Network("10.78.32.0/21")
ADDRESSES = tuple(map(str, VISITOR_NETWORK.hosts()))
BY_HAND_UNIT = "haproxy-by-hand"


class CrowdLab:
    """The running lab in a folder. Methods raise CommandError."""

    def __init__(self, folder: Path) -> None:
        self.folder, self.design = folder, open_design(folder / "cluster.yaml")
        self.machines = lab_of(folder / "cluster.yaml", self.design)

    @cached_property
    def password(self) -> str:
        """The password of WordPress's administrator."""
        return read_admin_password(self.folder, "wordpress")

    def run_on(self, host: str, script: str, stdin: bytes = b"") -> str:
        """Run a script on a machine, and return its output. `lab shell` would take a second of a processor."""
        argv = self.machines.shell_argv(host, ("bash", "-ec", script))
        done = subprocess.run(argv, input=stdin, capture_output=True, check=False, timeout=TIMEOUT_S)
        if done.returncode:
            raise CommandError(f"{host}: {script}: {done.stderr[-3000:].decode(errors='replace')}")
        return done.stdout.decode(errors="replace")

    def run_on_all(self, script: str) -> str:
        """Run a script on all machines at once, and return their outputs."""
        with ThreadPoolExecutor() as pool:
            return "".join(pool.map(lambda host: self.run_on(host, script), HOSTS))

    def find_moves(self, site: Site, since_s: float) -> Figure:
        """Tell whether an instance, a leader or the address was given up since a time of the monotonic clock."""
        since = time.time() - (time.monotonic() - since_s)
        read = f"journalctl -u haproxy -u {BY_HAND_UNIT} -u keepalived --since=@{since:.0f} --output=cat"
        # The pools of the edge hosts without the address have no visitors.
        script = f'if ip address | grep -qwF {VIP}; then {read}; else {read} | sed "/Server web_/d"; fi'
        moves = describe_moves(self.run_on_all(script), site.name)
        return Figure("moved", ", ".join(moves) or "nothing", "nothing", is_met=not moves)


def describe_moves(journal: str, application: str) -> list[str]:
    """Return what the balancers and keepalived have given up. No leader moves without its routers noticing."""
    servers = sorted(set(re.findall(r"Server (\S+)/(?:\w+\.)?(\w+) is (?:going )?DOWN", journal)))
    return [
        *(f"instance {host}" for backend, host in servers if backend == f"web_{application}"),
        *(f"leader {host}" for backend, host in servers if backend.startswith("sql_leader")),
        *(["the address"] if "Entering MASTER STATE" in journal else []),
    ]


@contextmanager
def _gathered_sources() -> Iterator[list[Path]]:
    with TemporaryDirectory() as name:
        shutil.copytree(ROOT / "tests/data/crowded", name, dirs_exist_ok=True)
        shutil.copytree(WORDPRESS, Path(name, "wordpress"), dirs_exist_ok=True)
        yield list(Path(name).iterdir())


def _prepare(folder: Path) -> CrowdLab:
    applied = folder / "applied"
    if not applied.exists():
        run([*HOLDFAST, "apply", "--yes"], folder)
        healthy(folder)
        applied.touch()
    lab = CrowdLab(folder)
    # This computer answers for all visitors' addresses. The route ends with the lab's bridge.
    run(["ip", "route", "replace", "local", str(VISITOR_NETWORK), "dev", bridge_name(lab.machines.plan.name)], folder)
    return lab


@contextmanager
def running_lab(kept_folder: Path | None) -> Iterator[CrowdLab]:
    """Yield the lab with its cluster. In ``kept_folder`` it is made only once, and stays."""
    say("a lab of three machines, and the applications on it (some minutes, unless it was kept)")
    with _gathered_sources() as sources:
        if kept_folder is None:
            with machines_for(SPEC, *sources) as folder:
                yield _prepare(folder)
            return
        if not (kept_folder / "cluster.yaml").exists():
            write_cluster(kept_folder, SPEC, *sources)
    run([*HOLDFAST, "lab", "up"], kept_folder)
    yield _prepare(kept_folder)
