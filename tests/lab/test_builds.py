"""From a folder of code to a running application: built once, migrated once, live on every server."""

import re
import shutil
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from holdfast.testing.lab.plan import gateway
from tests.support.lab.cluster import IGNORED, LabCluster
from tests.support.lab.images import PASSWORD, USER, import_base, lend, push, registry, save
from tests.support.lab.intruder import refuse_to_each_other
from tests.support.lab.measurements import Measured
from tests.support.lab.visitors import visitors
from tests.support.project import ROOT

pytestmark = [pytest.mark.lab, pytest.mark.long]

NAME = "new.example.org"
# 20 s are the goal. The rest is for a computer that is busy, or somewhat slower.
LIVE_WITHIN_S = 40.0
# The folder of each example in `examples/`, and a line of it to change.
EXAMPLES = [
    pytest.param("django", "site", "urls.py", "You are visitor", id="django"),
    pytest.param("node", "notes", "server.js", "kept", id="node"),
    pytest.param("php", "site", "page.php", "Guest book", id="php"),
    pytest.param("container", "poll", "poll.py", "How it stands", id="container"),
]


@pytest.fixture
def roomy(cluster: LabCluster) -> Iterator[LabCluster]:
    """The shared cluster, to which a test may add an application; its shop has a name then."""
    yield cluster
    cluster.file.write_text(cluster.spec)
    cluster.holdfast("apply", "-y")
    # A layer that comes back gets its last release, and two tests give this name to different images.
    (cluster.folder / ".holdfast/release-pages").unlink(missing_ok=True)


def visit(cluster: LabCluster, *options: str) -> str:
    where = ("--cacert", str(cluster.authority), "--connect-to", f"::{cluster.vip}:", "--max-time", "10")
    argv = ("curl", "--silent", "--show-error", *where, *options, f"https://{NAME}/")
    return subprocess.run(argv, capture_output=True, text=True, check=True).stdout


def deploy(roomy: LabCluster, example: str, folder: str) -> None:
    """Add an example to the cluster, under a name of its own."""
    whole = ROOT / "examples" / example
    shutil.copytree(whole / folder, roomy.folder / example, ignore=IGNORED, dirs_exist_ok=True)
    (own,) = [line for line in (whole / "cluster.yaml").read_text().splitlines() if " app: {" in line]
    roomy.edit("  app: {", "  app: {domains: [shop.example.org], ")
    layer = own.replace("app: {", f"{example}: {{kind: app, domains: [{NAME}], ")
    layer = layer.replace(f"source: {folder},", f"source: {example},")
    roomy.edit("  cache: {}", f"  cache: {{}}\n{layer}")
    if example == "container":
        import_base(roomy, max(roomy.hosts), "python:3.13-slim")
        lend(roomy, max(roomy.hosts), "python:3.13-slim", example)
    # An earlier test may have had another application under this domain.
    roomy.accept_empty_start(example)
    roomy.holdfast("apply", "-y", timeout_s=600)


@pytest.mark.parametrize(("example", "folder", "page", "words"), EXAMPLES)
def test_an_example_goes_live_and_a_changed_line_does_in_seconds(
    roomy: LabCluster, measured: Measured, example: str, folder: str, page: str, words: str
) -> None:
    deploy(roomy, example, folder)
    post = ("--json", '{"text": "hello"}') if example == "node" else ()
    assert words in visit(roomy, *post)
    if example == "django":
        refuse_to_each_other(roomy, min(roomy.hosts), "app-django")

    source = roomy.folder / example / page
    source.write_text(source.read_text().replace(words, f"{words} still"))
    begun_s = time.monotonic()
    said = roomy.holdfast("release", "--app", example, "-y").stderr
    took_s = time.monotonic() - begun_s
    measured("a changed line was live on all servers after (s)", took_s)
    assert f"{words} still" in visit(roomy, *post)
    assert "pip install" not in said, "dependencies that have not changed are not built again"
    measured.computed_within(took_s, LIVE_WITHIN_S)

    # What fails before the first server changes leaves all as it is.
    roomy.edit("before_release: ", "before_release: echo no such column && false && ")
    source.write_text(source.read_text().replace("still", "never"))
    refused = roomy.holdfast("release", "--app", example, "-y", expect=1).stderr
    assert ": no such column\n" in refused
    assert f"{words} still" in visit(roomy, *post)


def test_the_run_lines_of_a_containerfile_are_not_root_on_the_server(roomy: LabCluster) -> None:
    deploy(roomy, "container", "poll")
    with (roomy.folder / "container" / "Containerfile").open("a") as file:
        file.write('USER root\nRUN read -r _ id _ < /proc/self/uid_map; echo "root is $id"; false\n')
    said = roomy.holdfast("release", "--app", "container", "-y", expect=1).stderr
    assert re.search(r"root is [1-9]\d{5}", said), said


def test_podman_follows_no_link_of_a_container(roomy: LabCluster) -> None:
    deploy(roomy, "container", "poll")
    host, own, view = min(roomy.hosts), "/var/lib/app-container", "/run/app-folders/app-container/volume"
    run = ("/usr/local/lib/holdfast/app-container-run", "/opt/holdfast/app-container/current")
    roomy.inside(host, "touch", f"{own}/restored")
    roomy.inside(host, *run, "sh", "-ec", f"cd {own}; echo kept > restored; ln -sfn /etc out; ln -sf restored in")
    assert roomy.inside(host, *run, "cat", f"{own}/in").strip() == "kept"
    assert "symbolic links" in roomy.inside(host, "sh", "-c", f"ls {view}/out/passwd 2>&1", check=False)


def test_visitors_notice_no_release_of_a_container(roomy: LabCluster, measured: Measured) -> None:
    deploy(roomy, "container", "poll")
    source = roomy.folder / "container" / "poll.py"
    source.write_text(source.read_text().replace("How it stands", "So far"))
    with visitors(roomy.vip, NAME, roomy.authority) as answers:
        roomy.holdfast("release", "--app", "container", "-y")
        assert "So far" in visit(roomy)
        roomy.holdfast("release", "rollback", "--app", "container", "-y")
        assert "How it stands" in visit(roomy)
    measured("pages that visitors asked for meanwhile", answers.total())
    assert set(answers) == {"HTTP/1.1 200 OK"}


def test_an_image_that_a_power_cut_has_damaged_is_unpacked_again(roomy: LabCluster, measured: Measured) -> None:
    deploy(roomy, "container", "poll")
    damaged, whole = roomy.hosts[:2]
    unpacked = ("find", "/var/lib/containers/storage/overlay", "-path", "*/diff/*", "-name", "poll.py")
    before = roomy.inside(whole, *unpacked, "-printf", "%p %i %C@\n")
    assert roomy.inside(damaged, *unpacked, "-print", "-exec", "truncate", "--size=0", "{}", ";")
    roomy.inside(damaged, "sync", "--file-system", "/var/lib/containers")
    roomy.lab.power_off(damaged, whole)
    roomy.lab.power_on(damaged, whole)
    measured("healthy again after (s)", roomy.ready())
    assert not roomy.inside(damaged, *unpacked, "-empty")
    assert roomy.inside(whole, *unpacked, "-printf", "%p %i %C@\n") == before, "a whole image stays"
    assert "How it stands" in visit(roomy)


def test_an_image_comes_from_a_file(roomy: LabCluster) -> None:
    builder, images = max(roomy.hosts), roomy.folder / "images"
    images.mkdir()
    import_base(roomy, builder, "localhost/base")
    save(roomy, builder, "localhost/base", images / "pages.tar")
    add_pages(roomy, "source: images, image: pages.tar")
    roomy.holdfast("apply", "-y", timeout_s=300)
    assert "Directory listing" in visit(roomy)


def add_pages(roomy: LabCluster, image: str) -> None:
    """Add an application to the cluster file whose image lists its own files."""
    roomy.edit("  app: {", "  app: {domains: [shop.example.org], ")
    serve = "database: none, cache: none, installed: true, port: 8090, health: /, command: python -m http.server 8090"
    roomy.edit("  cache: {}", f"  cache: {{}}\n  pages: {{kind: app, domains: [{NAME}], {image}, {serve}}}")


def test_an_image_comes_from_a_registry_that_wants_a_password(roomy: LabCluster, tmp_path: Path) -> None:
    builder = max(roomy.hosts)
    import_base(roomy, builder, "localhost/base")
    with registry(roomy, gateway(roomy.lab.plan), tmp_path) as there:
        push(roomy, builder, "localhost/base", there, f"{USER}/pages:1")
        add_pages(roomy, f"image: '{there}/{USER}/pages:1', registry: '{USER}@{there}'")
        refused = roomy.holdfast("apply", "-y", expect=1, timeout_s=300).stderr
        assert "REGISTRY_PASSWORD is not set: run holdfast secret set REGISTRY_PASSWORD" in refused
        roomy.holdfast("secret", "set", "REGISTRY_PASSWORD", "--app", "pages", stdin=PASSWORD)
        roomy.holdfast("apply", "-y", timeout_s=300)
    assert "Directory listing" in visit(roomy)
    # Nothing needs the registry any more, not even a server that lost its images.
    roomy.inside(builder, "systemctl", "stop", "app-pages.service")
    roomy.inside(builder, "podman", "rmi", "--all", "--force")
    roomy.inside(builder, "systemctl", "start", "app-pages.service")
    roomy.healthy()
    as_pages = ("/usr/local/lib/holdfast/app-pages-run", "/opt/holdfast/app-pages/current")
    environment = roomy.inside(builder, *as_pages, "env")
    assert "PORT=8090" in environment
    assert "REGISTRY_PASSWORD" not in environment
