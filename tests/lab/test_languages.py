"""Projects go live from what `init` writes or from their own Dockerfile, and a failed start explains itself.

The base images are stand-ins. The programs in Ruby, Go and Java have no dependencies, and Maven is imitated.
"""

import json
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from ruamel.yaml import YAML

from holdfast.core.service.image_build import STORES
from tests.support.lab.base_images import base_images
from tests.support.lab.cluster import CLI, LabCluster, own_cluster
from tests.support.project import DATA

pytestmark = [pytest.mark.lab, pytest.mark.long]

GATEWAY, ADDRESS = "10.80.108.1", "10.80.108.11"
SPEC = f"""\
name: languages
hosts: {{a: {ADDRESS}}}
layers:
  edge: {{}}
  backup: false
  app: {{source: plain, command: "python3 -m http.server --bind $HOST $PORT", health: tcp, domains: [app.test]}}
"""
BUILD_TIMEOUT_S = 900.0
# The beginning of the version that each project must report.
LANGUAGES = {"node": "v24.", "python": "3.12.", "ruby": "3.3.", "go": "go1.24", "java": "21"}


def write_source(folder: Path) -> None:
    (folder / "plain").mkdir(exist_ok=True)
    (folder / "plain/index.html").write_text("plain")
    # With its hidden files, which `own_cluster` would leave out.
    shutil.copytree(DATA / "docker-syntax", folder / "docker-syntax", dirs_exist_ok=True)


@pytest.fixture(scope="module")
def machine(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LabCluster]:
    with (
        own_cluster(tmp_path_factory, "languages", SPEC, write_source=write_source) as made,
        base_images(made, GATEWAY, tmp_path_factory.mktemp("registry")),
    ):
        made.holdfast("apply", "-y", timeout_s=BUILD_TIMEOUT_S)
        yield made


def add_layer(machine: LabCluster, name: str, options: dict[str, object]) -> None:
    """Make this the only application beside the plain one."""
    layer = {**options, "kind": "app", "domains": [f"{name}.test"]}
    machine.file.write_text(f"{machine.spec}  {name}: {json.dumps(layer)}\n")
    # The builds of all languages together would fill the machine's disk.
    machine.inside("a", "rm", "--recursive", "--force", *(f"{STORES}/app-{language}" for language in LANGUAGES))


def run(machine: LabCluster, *words: str, expect: int = 0) -> str:
    done = machine.holdfast(*words, expect=expect, timeout_s=BUILD_TIMEOUT_S)
    return " ".join((done.stdout + done.stderr).split())


def fetch(name: str, path: str = "/") -> str:
    options = ("--insecure", "--fail", "--retry", "3", "--max-time", "10", "--connect-to", f"::{ADDRESS}:")
    argv = ("curl", "--silent", "--show-error", *options, f"https://{name}.test{path}")
    return subprocess.run(argv, capture_output=True, text=True, check=True).stdout.strip()


def replace_text(file: Path, old: str, new: str) -> None:
    file.write_text(file.read_text().replace(old, new))


@pytest.mark.parametrize("name", LANGUAGES)
def test_a_project_runs_on_its_own_version(machine: LabCluster, name: str) -> None:
    project = machine.folder / name
    shutil.rmtree(project, ignore_errors=True)
    shutil.copytree(DATA / "languages" / name, project)
    answers = ("--database", "none", "--cache", "none", "--uploads", "none")
    subprocess.run((*CLI, "init", ADDRESS, *answers), cwd=project, stdin=subprocess.DEVNULL, check=True)
    options = YAML(typ="safe").load(project / "cluster.yaml")["layers"]["app"]
    (project / "cluster.yaml").unlink()
    assert options["image"]
    add_layer(machine, name, {**options, "source": name})
    run(machine, "apply", "-y")
    assert fetch(name).startswith(f"first {name} {LANGUAGES[name]}")


def test_dockers_syntax_builds_and_only_what_changed_is_built_again(machine: LabCluster) -> None:
    project, release = machine.folder / "docker-syntax", ("release", "--app", "syntax", "-y")
    build = {"build_context": "web", "build_target": "production", "build_args": {"GREETING": "hello there"}}
    options = {"source": project.name, "image": "deploy/Dockerfile", "build_secrets": ["API_TOKEN"], **build}
    add_layer(machine, "syntax", {**options, "health": "tcp", "volumes": {"/data": "temporary"}})
    machine.holdfast("secret", "set", "API_TOKEN", "--app", "syntax", stdin="not so secret")
    assert "podman --storage-opt" not in run(machine, "apply", "-y")
    assert fetch("syntax", "/greeting") == "hello there heredoc"
    installation = fetch("syntax", "/installation")

    replace_text(project / "deploy/Dockerfile", "from=heredoc", "from=edited")
    replace_text(project / "web/src/deep/kept.txt", "kept", "changed")
    run(machine, *release)
    assert fetch("syntax", "/greeting") == "hello there edited"
    assert fetch("syntax", "/src/deep/kept.txt") == "changed"
    assert fetch("syntax", "/installation") == installation
    assert "the base of syntax's image is" in machine.holdfast("status", expect=None).stdout

    run(machine, *release, "--rebuild")
    assert fetch("syntax", "/installation") != installation
    assert "nothing to change" in run(machine, *release)
    assert machine.data("plan")["changes"] == []
    run(machine, "release", "rollback", "--app", "syntax", "-y")
    assert fetch("syntax", "/installation") == installation


@pytest.mark.parametrize(
    ("name", "options", "advice"),
    [
        ("port", {"command": "python3 -m http.server 3000"}, "`port: 3000`"),
        ("box", {"image": "busybox-stand-in:0", "command": "httpd -f -p 80", "installed": True}, "`port: 80`"),
        ("key", {"command": "python3 -c 'import os; os.environ[\"API_KEY\"]'"}, "holdfast secret set API_KEY"),
        ("folder", {"command": "python3 -c 'import os; os.mkdir(\"uploads\")'"}, "writable: [uploads]"),
        ("task", {"command": "sleep 99", "before_release": "bash -uc 'echo $API_KEY'"}, "secret set API_KEY"),
    ],
)
def test_a_failed_first_start_explains_itself(machine: LabCluster, name: str, options: dict, advice: str) -> None:
    add_layer(machine, name, options if "image" in options else {"source": "plain", **options})
    said = run(machine, "apply", "-y", "--timeout", "10", expect=1)
    assert advice in said.partition("likely cause:")[2], said
    assert "Scheduled restart job" not in said
    assert fetch("app") == "plain"
