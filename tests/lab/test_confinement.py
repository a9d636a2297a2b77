"""An application's build, variables and containers reach nothing of root or of other applications.

Version 1.1 sets up the cluster, and each attempt succeeds there first. That shows that the attempt is a valid one.
"""

import shutil
import subprocess
import sys
import time
import uuid
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from holdfast.engines.app.spec import port_of
from holdfast.testing.lab.plan import gateway
from tests.support.lab.cluster import IGNORED, LabCluster, own_cluster
from tests.support.lab.images import PASSWORD, USER, import_base, lend, push, registry
from tests.support.lab.installed import from_commit, run
from tests.support.lab.measurements import Measured
from tests.support.project import ROOT

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.sequential]

VERSION_1_1 = "a5b5e8b31f5c69a25f06d8b5b97abd26443bcef9"
ADDRESS = "10.157.0.11"
# A program that gets LOCPATH and LC_ALL reads a file in that folder. Only root can enter it.
SPEC = f"""\
name: confined
hosts: {{a: {ADDRESS}}}
layers:
  edge: {{}}
  backup: false
  app: {{source: box, image: Containerfile, domains: [app.test], database: none, before_release: 'test $LC_ALL',
        environment: {{LOCPATH: /run/markers/app, LC_ALL: marker, HOME: /www, with.dot: kept}}}}
  hidden: {{kind: app, source: hidden, image: Containerfile, database: none, clients: [plain]}}
  plain: {{kind: app, source: box, packages: [busybox-static], domains: [plain.test], database: none, port: 8050,
          command: busybox httpd -f -h www -p 8050,
          environment: {{LOCPATH: /run/markers/plain, LC_ALL: marker, PATH: /nowhere}}}}
"""
# Version 1.1 does not know this line.
NO_BACKUP = "  backup: false\n"
MARKER = "only-for-its-owner"
SECRET = "first \"line\" $HOME `id` \\\n# second\nTHIRD='3'"
BUILD_FILE = """\
FROM scratch
COPY busybox /bin/
{}
RUN ["/bin/busybox", "sh", "-c", "/bin/busybox cat /got; exit 1"]
"""
COPY_IMAGES = """
podman tag "$(podman pull --quiet oci:/opt/holdfast/app-hidden/current)" localhost/theirs
cp --recursive --no-preserve=mode /opt/holdfast/app-hidden/current/. /var/lib/readable
"""
IS_READ_BY_ROOT = """
mkdir --parents "/run/markers/$0/marker" && chmod 700 /run/markers
file=/run/markers/$0/marker/LC_IDENTIFICATION
echo marker > "$file" && touch -a --date=@0 "$file"
"$@"
[ "$(stat --format=%X "$file")" = 0 ] || echo read
"""
RUN = ("/usr/local/lib/holdfast/app-run", "/opt/holdfast/app/current")
# Builds what has no release yet, as an apply does before it changes anything.
BUILD = """
import pathlib
from holdfast.core import opening as clusters
from holdfast.core.apply import steps as changes
changes.build_missing_artifacts(clusters.open_cluster(pathlib.Path("cluster.yaml")))
"""
MAX_BUILD_TIME_RATIO = 1.25


@dataclass(frozen=True)
class Reached:
    """The attempts that succeeded."""

    by_builds: set[str]
    by_variables: set[str]
    namespaces: set[str]


@pytest.fixture(scope="module")
def old_holdfast(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return from_commit(tmp_path_factory.mktemp("old") / "version", VERSION_1_1)


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LabCluster]:
    def add_hidden(folder: Path) -> None:
        shutil.copytree(folder / "box", folder / "hidden", dirs_exist_ok=True)
        (folder / "hidden/www/marker").write_text(f"{MARKER}\n")

    with own_cluster(tmp_path_factory, "confined", SPEC, "box", write_source=add_hidden) as made:
        for source in ("box", "hidden"):
            busybox = made.folder / source / "busybox"
            busybox.write_bytes(subprocess.check_output(made.lab.shell_argv("a", ("cat", "/bin/busybox"))))
            busybox.chmod(0o755)
        yield made


@pytest.fixture(scope="module")
def before(cluster: LabCluster, old_holdfast: Path) -> Reached:
    """Return what is reached under version 1.1, and update the cluster."""
    cluster.file.write_text(SPEC.replace(NO_BACKUP, ""))
    run(cluster.folder, old_holdfast, "apply", "-y")
    cluster.inside("a", "sh", "-ec", COPY_IMAGES)
    reached = Reached(
        reached_by_builds(cluster, old_holdfast), reached_by_variables(cluster), made_namespaces(cluster)
    )
    cluster.file.write_text(SPEC)
    cluster.holdfast("apply", "-y")
    return reached


def fetch_line(cluster: LabCluster) -> str:
    return f"ADD http://{ADDRESS}:{port_of(cluster.design.spec.layers['hidden'])}/marker /got"


def reached_by_builds(cluster: LabCluster, *holdfast: str | Path) -> set[str]:
    attempts = {
        "release": "COPY --from=oci:/opt/holdfast/app-hidden/current /www/marker /got",
        "readable file": "COPY --from=oci:/var/lib/readable /www/marker /got",
        "image store": "COPY --from=localhost/theirs /www/marker /got",
        "internal service": fetch_line(cluster),
        "own file": "COPY own /got",
    }
    file, own_file = cluster.folder / "box/Containerfile", cluster.folder / "box/own"
    # The old version is one program, and takes the name without an option.
    app_words = ("app",) if len(holdfast) == 1 else ("--app", "app")
    original, reached = file.read_text(), set()
    own_file.write_text(f"{MARKER}\n")
    try:
        for name, line in attempts.items():
            file.write_text(BUILD_FILE.format(line))
            said = run(cluster.folder, *holdfast, "release", *app_words, "-y", expect=1)
            assert line in said
            if MARKER in said:
                reached.add(name)
            if "Traceback" in said:
                reached.add("traceback")
    finally:
        file.write_text(original)
        own_file.unlink()
    return reached


def reached_by_variables(cluster: LabCluster) -> set[str]:
    restart = ("sh", "-c", 'systemctl restart "$0" && sleep 4')
    attempts = {
        "container": ("app", *restart, "app.service"),
        "command in a container": ("app", *RUN, "true"),
        "plain": ("plain", *restart, "app-plain.service"),
    }
    return {name for name, argv in attempts.items() if cluster.inside("a", "sh", "-ec", IS_READ_BY_ROOT, *argv)}


def made_namespaces(cluster: LabCluster) -> set[str]:
    script = 'for kinds in U Un n; do unshare -$kinds touch "/dev/shm/$kinds"; done; ls /dev/shm; rm -f /dev/shm/*'
    ways = {"server": ("podman", "exec", "app"), "command": RUN}
    return {
        f"{name} {kinds}"
        for name, way in ways.items()
        for kinds in cluster.inside("a", *way, "sh", "-c", script).split()
    }


def test_a_build_reads_nothing_of_another_application(cluster: LabCluster, before: Reached) -> None:
    assert before.by_builds >= {"release", "readable file", "image store", "internal service", "own file"}
    assert reached_by_builds(cluster, sys.executable, "-m", "holdfast") == {"own file"}
    assert "holdfast_build" not in cluster.inside("a", "nft", "list", "tables")


def test_variables_reach_no_program_of_root(cluster: LabCluster, before: Reached) -> None:
    assert before.by_variables == {"container", "command in a container", "plain"}
    assert reached_by_variables(cluster) == set()


def test_a_container_creates_no_namespace(cluster: LabCluster, before: Reached) -> None:
    assert before.namespaces == {"server U", "server Un", "command U", "command Un"}
    assert made_namespaces(cluster) == set()


@pytest.mark.usefixtures("before")
def test_variables_arrive_unchanged(cluster: LabCluster) -> None:
    for layer in ("app", "plain"):
        cluster.holdfast("secret", "set", "LETTER", "--app", layer, stdin=SECRET)
    cluster.holdfast("apply", "-y")
    plain_pid = cluster.inside("a", "systemctl", "show", "--value", "--property=MainPID", "app-plain").strip()
    container_pid = cluster.inside("a", "podman", "container", "inspect", "--format={{.State.Pid}}", "app").strip()
    plain, container = (
        set(cluster.inside("a", "cat", f"/proc/{pid}/environ").split("\0")) for pid in (plain_pid, container_pid)
    )
    assert {f"LETTER={SECRET}", "PATH=/nowhere"} <= plain
    assert not any(entry.startswith("LISTEN_") for entry in plain)
    assert {f"LETTER={SECRET}", "HOME=/www", "with.dot=kept"} <= container
    assert cluster.inside("a", *RUN, "sh", "-c", 'printf %s "$LETTER"') == SECRET


@pytest.mark.usefixtures("before")
def test_the_first_build_of_a_layer_is_confined_too(cluster: LabCluster) -> None:
    file = cluster.folder / "box/New"
    file.write_text(BUILD_FILE.format(fetch_line(cluster)))
    options = "source: box, image: New, installed: true, domains: [new.test], database: none"
    cluster.file.write_text(f"{SPEC}  new: {{kind: app, {options}}}\n")
    try:
        assert "connection refused" in cluster.holdfast("apply", "-y", expect=1).stderr
        lend(cluster, "a", "localhost/theirs", "new")
        file.write_text("FROM localhost/theirs\nRUN cat /www/marker; unshare -U echo NAME''SPACE; false\n")
        said = cluster.holdfast("apply", "-y", expect=1).stderr
        assert MARKER in said, "the image is in its own store now"
        assert "NAMESPACE" not in said
    finally:
        file.unlink()
        cluster.file.write_text(SPEC)


@pytest.mark.usefixtures("before")
def test_a_build_logs_in_to_a_registry(cluster: LabCluster, tmp_path: Path) -> None:
    with registry(cluster, gateway(cluster.lab.plan), tmp_path) as there:
        push(cluster, "a", "localhost/theirs", there, "pages:1")
        options = f"image: '{there}/pages:1', registry: '{USER}@{there}', domains: [pages.test], database: none"
        options += ", installed: true"
        cluster.file.write_text(f"{SPEC}  pages: {{kind: app, {options}}}\n")
        cluster.holdfast("secret", "set", "REGISTRY_PASSWORD", "--app", "pages", stdin=PASSWORD)
        cluster.holdfast("apply", "-y")
    assert MARKER in cluster.inside("a", "podman", "exec", "app-pages", "cat", "/www/marker")
    cluster.file.write_text(SPEC)
    cluster.holdfast("apply", "-y")


def time_build(cluster: LabCluster, python: str | Path) -> tuple[float, float]:
    """Return how long a build took with its transfers, and how long its commands ran on the server (s)."""
    started_at = time.time()
    run(cluster.folder, python, "-c", BUILD)
    whole_s = time.time() - started_at
    journal = ("journalctl", "--quiet", "--unit=holdfast-build", f"--since=@{started_at:f}", "--output=short-unix")
    times = [float(line.split()[0]) for line in cluster.inside("a", *journal).splitlines()]
    return whole_s, times[-1] - times[0]


def test_a_build_takes_little_longer_than_as_root(
    cluster: LabCluster, old_holdfast: Path, tmp_path: Path, measured: Measured
) -> None:
    source = cluster.folder / "poll"
    shutil.copytree(ROOT / "examples/container/poll", source, ignore=IGNORED, dirs_exist_ok=True)
    layer = "poll: {kind: app, source: poll, image: Containerfile, database: none}"
    cluster.file.write_text(f"{SPEC.partition(NO_BACKUP)[0]}  {layer}\n")
    pythons = {"as root": old_holdfast.resolve().with_name("python"), "now": Path(sys.executable)}
    edits = {"first build": "requirements.txt", "new dependencies": "requirements.txt", "changed line": "poll.py"}
    total_s = Counter[str]()
    import_base(cluster, "a", "localhost/base")
    with registry(cluster, gateway(cluster.lab.plan), tmp_path, tmp_path / "public") as there:
        push(cluster, "a", "localhost/base", there, "python:3.13-slim")
        cluster.inside("a", "podman", "rmi", "localhost/base")
        containerfile = source / "Containerfile"
        containerfile.write_text(containerfile.read_text().replace("FROM ", f"FROM {there}/"))
        for case, name in edits.items():
            with (source / name).open("a") as file:
                file.write(f"# {uuid.uuid4()}\n")
            for version, python in pythons.items():
                whole_s, commands_s = time_build(cluster, python)
                measured(f"{case}, {version}: in all, commands (s)", f"{whole_s:.1f}, {commands_s:.1f}")
                total_s.update({version: commands_s})
    cluster.file.write_text(SPEC)
    ratio = total_s["now"] / total_s["as root"]
    measured("time of the commands, now against as root", ratio)
    with measured.in_time():
        assert ratio <= MAX_BUILD_TIME_RATIO
