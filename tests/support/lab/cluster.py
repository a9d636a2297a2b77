"""One real cluster that the lab tests share, handled as an operator would: by the command line."""

import json
import os
import re
import shutil
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import cached_property
from itertools import product
from pathlib import Path
from typing import Any

import pytest

from holdfast.cli.symbols import LEADING_ROLES
from holdfast.config.load import load
from holdfast.core.contract.warnings import DATA_AT_RISK_CODES
from holdfast.core.design.design import Design
from holdfast.state.vault import FOLDER, LAB_KEY_FILE, Vault
from holdfast.testing.lab import partitions
from holdfast.testing.lab.lab import Lab
from holdfast.testing.lab.processes import machine_directory
from holdfast.testing.lab.steps import lab_of
from tests.support.cluster_files import cached_design
from tests.support.lab.customers import HASTY_S, Customers
from tests.support.lab.traces import recording_command_lines, traces
from tests.support.project import ROOT

CLI = (sys.executable, "-m", "holdfast")
# A folder for those who write tests: the shared cluster stays there from one run to the next.
KEPT_LAB = os.environ.get("HOLDFAST_KEEP_LAB", "")
HEALTHY_WITHIN_S = 120.0
STARTED_WITHIN_S = 60.0
# As `failures_mended`: a test ended before its end without failing, and what it left has to be mended.
NEVER = -1
IGNORED = shutil.ignore_patterns("__pycache__", ".*")
# With which certificates of its host is somebody let in at ADDRESS PORT? (TLS 1.2 says so before it begins.)
LET_IN = """
for own in /var/lib/holdfast/certificates/pki/*/$(hostname).pem; do
    openssl s_client -tls1_2 -connect "$1:$2" -cert "$own" -cert_chain "$own" < /dev/null > /dev/null 2>&1 &&
        basename "$(dirname "$own")"
done
"""
TAKEN_OUT = ("journalctl", "-q", "-u", "haproxy", "--since", "-2min", "-n", "3", "--grep", "^Server .* is DOWN")
Status = dict[str, Any]
Done = subprocess.CompletedProcess[str]


class LabCluster:
    """A cluster in a folder of its own. Every output is searched for secrets as it comes."""

    def __init__(self, folder: Path, spec: str) -> None:
        self.folder = folder
        self.file = folder / "cluster.yaml"
        self.spec = spec
        self.file.write_text(spec)
        self.failures_mended = 0
        # Of all processes during the first apply, when secrets are set; machines' processes are seen from here.
        self.command_lines: set[str] = set()

    @cached_property
    def lab(self) -> Lab:
        """The machines, as the cluster file was when they were first asked for."""
        return lab_of(self.file, self.design)

    @property
    def design(self) -> Design:
        """The design of the cluster file as it is now."""
        return cached_design(load(self.file))

    @property
    def hosts(self) -> list[str]:
        """The names of the hosts, sorted."""
        return [host.name for host in self.design.spec.hosts]

    @property
    def vip(self) -> str:
        """The floating address."""
        return self.design.spec.edge.vip or ""

    @property
    def authority(self) -> Path:
        """The certificate of the cluster's own CA."""
        return self.folder / ".holdfast" / "ca.crt"

    def secrets(self) -> list[str]:
        """Every value that must never be seen: passwords, and each line of a private key by itself."""
        lines = [line for text in Vault.beside(self.file).secret_names() for line in text.splitlines()]
        return [line for line in lines if len(line) >= 16 and not line.startswith("-----")]

    def holdfast(self, *words: str, expect: int | None = 0, timeout_s: float = 240.0, stdin: str = "") -> Done:
        """Run the command line; its exit code must be ``expect`` unless that is None."""
        argv = self.argv(*words)
        done = subprocess.run(argv, input=stdin, capture_output=True, text=True, timeout=timeout_s, check=False)
        self.refuse_secrets(done.stdout + done.stderr, " ".join(words))
        if expect is not None and done.returncode != expect:
            pytest.fail(
                f"holdfast {' '.join(words)}: exit code {done.returncode}\n{short(done.stdout)}\n{short(done.stderr)}"
            )
        return done

    def argv(self, *words: str) -> list[str]:
        """The command line of this cluster as an argument vector; options of a verb come after its words."""
        end = words.index("--") if "--" in words else len(words)
        return [*CLI, *words[:end], "--file", str(self.file), *words[end:]]

    def data(self, *words: str, expect: int | None = 0) -> dict[str, Any]:
        """Run a reading verb and return its JSON."""
        found: dict[str, Any] = json.loads(self.holdfast(*words, "-o", "json", expect=expect).stdout)
        return found

    @contextmanager
    def running(self, *words: str) -> Iterator["subprocess.Popen[str]"]:
        """Run the command line beside the test; killed at the end if it is still there."""
        argv, pipe = self.argv(*words), subprocess.PIPE
        with subprocess.Popen(argv, stdout=subprocess.DEVNULL, stderr=pipe, text=True) as process:
            try:
                yield process
            finally:
                process.kill()

    def refuse_secrets(self, text: str, where: str) -> None:
        """Fail when a text holds a secret; the failure does not repeat it."""
        if any(secret in text for secret in self.secrets()):
            pytest.fail(f"a secret is in the output of: {where}")

    def let_in(self, host: str, port: int) -> set[str]:
        """Return the purposes of those certificates of a host that a port of it accepts."""
        address = self.design.spec.host(host).address
        return set(self.inside(host, "bash", "-c", LET_IN, "ask", address, str(port), check=False).split())

    def status(self) -> Status:
        """Return what ``holdfast status`` says."""
        return self.data("status", expect=None)

    def healthy(self, within_s: float = HEALTHY_WITHIN_S, pause_s: float = 0.5) -> Status:
        """Wait until the cluster is healthy; return the status that said so. Fails with the last one."""
        begun = time.monotonic()
        while (status := self.status())["health"] != "healthy":
            if time.monotonic() - begun > within_s:
                pytest.fail(f"not healthy after {within_s:g} s:\n{describe(status)}")
            time.sleep(pause_s)
        return status

    def ready(self, within_s: float = HEALTHY_WITHIN_S, pause_s: float = 0.5) -> float:
        """Wait until the cluster is healthy; return how long it took (s)."""
        begun = time.monotonic()
        self.healthy(within_s, pause_s)
        return time.monotonic() - begun

    def leader(self, component: str, within_s: float = 20.0, seen: Status | None = None) -> str:
        """Return the host whose member of a component leads; waits for the end of an election.

        A status that was seen just now is looked at first.
        """
        begun = time.monotonic()
        while True:
            found, seen = leaders(seen or self.status(), component), None
            if len(found) == 1:
                return found[0]
            assert time.monotonic() - begun < within_s, f"{component} is led by {found or 'nobody'}"
            time.sleep(0.5)

    def inside(self, host: str, *argv: str, timeout_s: float = 60.0, stdin: str = "", check: bool = True) -> str:
        """Run a command in a machine, without SSH; return its standard output."""
        enter = self.lab.shell_argv(host, argv)
        done = subprocess.run(
            enter, input=stdin, capture_output=True, text=True, errors="replace", timeout=timeout_s, check=False
        )
        if check and done.returncode:
            pytest.fail(f"{host}: {' '.join(argv)}: exit code {done.returncode}: {done.stderr or done.stdout}")
        return done.stdout

    def drained(self) -> str:
        """Return the marks by which edge hosts keep servers out of use."""
        look = ("find", "/run", "-path", "/run/holdfast-edge/drained/*", "-type", "f")
        return "".join(self.inside(host, *look) for host in self.hosts)

    def edit(self, before: str, after: str) -> None:
        """Replace a text that is in the cluster file exactly once."""
        text = self.file.read_text()
        assert text.count(before) == 1, f"{before!r} is {text.count(before)} times in\n{text}"
        self.file.write_text(text.replace(before, after))

    def accept_empty_start(self, layer: str) -> str:
        """If a plan refuses to start an application on empty data, add the line that it offers, and return that."""
        said = " ".join(self.holdfast("plan", expect=None).stderr.split())
        line = "".join(re.findall(r"`(start_empty: .*?)`", said))
        if line:
            self.edit(f"  {layer}: {{", f"  {layer}: {{{line}, ")
        return line

    def power(self, switch: str, *hosts: str) -> None:
        """Switch machines ``off`` or ``on``."""
        for host in hosts:
            self.holdfast("lab", "power", switch, host, timeout_s=120)

    @contextmanager
    def cut_between(self, one: Sequence[str], other: Sequence[str]) -> Iterator[None]:
        """Drop all frames between two groups of machines while the block runs; this computer reaches both."""
        cut = partitions.cut_links(self.lab.plan, [*product(one, other), *product(other, one)])
        subprocess.run(cut.inject, check=True)
        try:
            yield
        finally:
            subprocess.run(cut.heal, check=True)

    def rebuild(self, host: str) -> None:
        """Put an empty machine in the place of one."""
        self.power("off", host)
        shutil.rmtree(machine_directory(self.lab.plan.name, host))
        self.make_machines()

    def without_lab(self, folder: Path, spec: str) -> "LabCluster":
        """Copy its folder as one that has no lab, and so meets the machines as new servers, by the file `key`."""
        shutil.copytree(self.folder, folder, ignore=shutil.ignore_patterns("known_hosts.json"))
        (folder / FOLDER / LAB_KEY_FILE).rename(folder / "key")
        return LabCluster(folder, spec)

    def make_machines(self) -> None:
        """Make and start those that are missing."""
        self.holdfast("lab", "up")

    def replace(self, host: str) -> str:
        """Have an empty machine take the place of one in the cluster; return what the command said."""
        self.rebuild(host)
        return self.holdfast(
            "host", "replace", host, "-y", "--host-key", self.offered_key(host), timeout_s=900
        ).stderr

    def offered_key(self, host: str) -> str:
        """Return the host key that `replace` asks to have confirmed."""
        begun = time.monotonic()
        # It is rightly refused until the others have failed over.
        while "cannot be replaced now" in (said := self.holdfast("host", "replace", host, "-y", expect=1).stderr):
            assert time.monotonic() - begun < HEALTHY_WITHIN_S, said
        return str(re.findall(r"--host-key (SHA256:\S+)", said)[0])

    def mend(self) -> None:
        """Bring everything back to the first spec: power, files, services; a failed apply is begun again, once.

        What was applied before is just starting: a plan that is made meanwhile is soon stale.
        """
        self.file.write_text(self.spec)
        self.holdfast("lab", "up", expect=None, timeout_s=400)
        if self.authority.exists():
            with suppress(pytest.fail.Exception):
                self.ready(STARTED_WITHIN_S)
        if self.holdfast("apply", "-y", expect=None).returncode:
            self.holdfast("apply", "-y")

    def customers(
        self, reads_per_s: float = 20.0, writes_per_s: float = 5.0, connect_timeout_s: float = HASTY_S
    ) -> Customers:
        """Return customers that are not yet in the shop: a context manager."""
        return Customers(f"https://{self.vip}", self.authority, reads_per_s, writes_per_s, "", connect_timeout_s)

    def evidence(self) -> str:
        """The status, the last journal lines of members that are not healthy, and whom routers last took out."""
        status = self.status()
        sick = [each for each in status["members"] if each["state"] not in ("ok", "unavailable")]
        journals = [self._journal(each["host"], each["component"]) for each in sick]
        taken_out = [self.inside(host, *TAKEN_OUT, check=False) for host in self.hosts]
        return "\n".join([describe(status), *journals, *taken_out])

    def _journal(self, host: str, component: str) -> str:
        member = next(each for each in self.design.members_of(component) if each.host == host)
        probes = self.design.components[component].probes(self.design.contexts[member])
        units = dict.fromkeys(unit for probe in probes for unit in probe.units)
        argv = ("journalctl", "--no-pager", "-n", "15", *(word for unit in units for word in ("-u", unit)))
        return f"--- {member.name}\n{self.inside(host, *argv, check=False)}" if units else ""


def leaders(status: Status, component: str) -> list[str]:
    """Return the hosts whose members of a component lead."""
    return [
        str(each["host"])
        for each in status["members"]
        if each["component"] == component and each["role"] in LEADING_ROLES
    ]


def describe(status: Status) -> str:
    """Return a status in a few lines: those that are not healthy, and who leads."""
    members = status["members"]
    sick = [
        f"  {each['name']}: {each['state']} {each['reason']}"
        for each in members
        if each["state"] not in ("ok", "unavailable")
    ]
    grave = {code.name for code in DATA_AT_RISK_CODES}
    sick += [
        f"  {each['name']}: {text}" for each in members for code, text in each["warnings"].items() if code in grave
    ]
    roles = ", ".join(f"{each['name']} {each['role']}" for each in members if each["role"])
    return "\n".join([f"{status['health']}; address held by {status['vip_holder']}; {roles}", *sick])


def short(text: str, most: int = 3000) -> str:
    """Return a text without its middle: the record of a drill has 100,000 lines."""
    return text if len(text) <= 2 * most else f"{text[:most]}\n[...]\n{text[-most:]}"


def spec_of(name: str, network: str) -> str:
    """Return the example's cluster file with another name, in another network (``10.80.0``)."""
    text = (ROOT / "cluster.yaml").read_text()
    return text.replace("name: shop", f"name: {name}").replace("10.77.0.", f"{network}.")


@contextmanager
def lab_cluster(folder: Path, spec: str, *options: str) -> Iterator[LabCluster]:
    """Make machines for a spec and remove them afterwards, to the last trace."""
    made = a_shop(folder, spec)
    made.holdfast("lab", "down")
    try:
        made.holdfast("lab", "up", *options, timeout_s=400)
        yield made
    finally:
        made.holdfast("lab", "down")
    assert traces(made.lab) == []


@contextmanager
def own_cluster(
    folders: pytest.TempPathFactory,
    name: str,
    spec: str,
    *sources: str,
    write_source: Callable[[Path], None] | None = None,
    options: Sequence[str] = (),
) -> Iterator[LabCluster]:
    """Make machines for the tests of one module, with applications from ``tests/data``; see `KEPT_LAB`.

    ``write_source`` puts a further application into the cluster's folder. ``options`` are for `holdfast lab up`.
    """
    folder = Path(KEPT_LAB, name) if KEPT_LAB else folders.mktemp(name)
    for each in sources:
        shutil.copytree(ROOT / "tests/data" / each, folder / each, ignore=IGNORED, dirs_exist_ok=True)
    if write_source:
        write_source(folder)
    if KEPT_LAB:
        made = a_shop(folder, spec)
        made.holdfast("lab", "up", *options, timeout_s=400)
        yield made
        return
    with lab_cluster(folder, spec, *options) as made:
        yield made


def a_shop(folder: Path, spec: str) -> LabCluster:
    """Put a cluster file and the example's shop into a folder."""
    shutil.copytree(ROOT / "examples/shop", folder / "examples/shop", ignore=IGNORED, dirs_exist_ok=True)
    made = LabCluster(folder, spec)
    # Before a test changes the file: machines of another file would have another image.
    assert made.lab.plan.machines
    return made


@pytest.fixture(scope="session")
def shared_cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LabCluster]:
    """The cluster of the example, applied once for all tests."""
    spec = spec_of("proof", "10.80.0")
    if KEPT_LAB:
        made = a_shop(Path(KEPT_LAB), spec)
        made.mend()
        yield made
        return
    with lab_cluster(tmp_path_factory.mktemp("proof"), spec) as made:
        with recording_command_lines(made.command_lines):
            made.holdfast("apply", "-y", timeout_s=400)
        yield made


@pytest.fixture
def cluster(shared_cluster: LabCluster, request: pytest.FixtureRequest) -> LabCluster:
    """The shared cluster, healthy."""
    return made_healthy(shared_cluster, request)


def made_healthy(shared_cluster: LabCluster, request: pytest.FixtureRequest) -> LabCluster:
    """Wait until the shared cluster is healthy: what a failed test has broken is mended before the next one."""
    again = getattr(request.node, "execution_count", 1) > 1
    if again or request.session.testsfailed > shared_cluster.failures_mended:
        shared_cluster.failures_mended = request.session.testsfailed
        shared_cluster.mend()
    shared_cluster.ready()
    return shared_cluster
