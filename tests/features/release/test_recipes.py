"""What an application's folder says about how it is installed, and what makes another release of it."""

import asyncio
import base64
import json
import subprocess
from hashlib import sha256
from pathlib import Path

import pytest

from holdfast.config.errors import SpecError
from holdfast.config.load import load, recipe_of, release_of
from holdfast.config.sources.recipe import Recipe, release_directories, release_name, split_release_name
from holdfast.core.apply.builds import BuildInputs, build
from holdfast.core.apply.steps import store_release
from holdfast.core.contract.probes import Output
from holdfast.core.errors import RunError
from holdfast.core.service import build as onhost_build
from holdfast.core.service.pieces import PIECES
from holdfast.host.errors import HostError
from holdfast.state.releases import Releases, pack_to_bytes
from tests.support.fake_wire import FakeWire

CLUSTER = """\
name: shop
hosts: {a: 10.5.0.1, b: 10.5.0.2, c: 10.5.0.3}
layers:
  app: {source: site, command: gunicorn wsgi OPTIONS}
"""
PYTHON = {"requirements.txt": "django~=5.2\n", "wsgi.py": "application = None\n"}


def write(folder: Path, files: dict[str, str], options: str = "") -> Path:
    """Write a cluster file and the application beside it; return the cluster file."""
    (folder / "site").mkdir(exist_ok=True)
    for name, text in files.items():
        (folder / "site" / name).write_text(text)
    file = folder / "cluster.yaml"
    file.write_text(CLUSTER.replace(" OPTIONS", options))
    return file


def recipe(file: Path) -> Recipe | None:
    spec = load(file)
    return recipe_of(file, spec, spec.sources["app"])


def release(file: Path) -> tuple[str, str]:
    spec = load(file)
    assert spec.sources["app"].digest == release_of(file, spec, spec.sources["app"])
    return split_release_name(spec.sources["app"].digest)


def test_a_folder_that_names_nothing_is_a_release_as_it_is(tmp_path: Path) -> None:
    file = write(tmp_path, {"wsgi.py": ""})
    assert recipe(file) is None
    assert release(file)[1] == ""


def test_a_changed_line_needs_nothing_installed_anew(tmp_path: Path) -> None:
    own, needed = release(write(tmp_path, PYTHON))
    later, still = release(write(tmp_path, {"wsgi.py": "application = 1\n"}))
    assert needed
    assert (still, later != own) == (needed, True)
    assert release(write(tmp_path, {"requirements.txt": "django~=6.0\n"}))[1] != needed


def test_requirements_that_name_others_bring_them_along(tmp_path: Path) -> None:
    texts = {"requirements.txt": "-r base.txt\n-c limits.txt\n", "base.txt": "flask\n", "limits.txt": "flask<4\n"}
    found = recipe(write(tmp_path, texts))
    assert found
    assert dict(found.inputs) == texts


def test_requirements_may_name_one_another_and_nothing_outside(tmp_path: Path) -> None:
    texts = {"requirements.txt": "-r base.txt\n-r ../secret.txt\n", "base.txt": "-r requirements.txt\nflask\n"}
    (tmp_path / "secret.txt").write_text("not beside it\n")
    found = recipe(write(tmp_path, texts))
    assert found
    assert dict(found.inputs) == texts


def test_a_python_project_names_what_it_needs(tmp_path: Path) -> None:
    project = '[project]\nname = "x"\ndependencies = ["flask>=3", "pg8000"]\n'
    found = recipe(write(tmp_path, {"pyproject.toml": project}))
    assert found
    assert dict(found.inputs) == {"requirements.txt": "flask>=3\npg8000\n"}
    # One that only has settings of tools needs nothing.
    assert recipe(write(tmp_path, {"pyproject.toml": "[tool.ruff]\n"})) is None


def test_tools_for_building_stay_away_from_the_servers(tmp_path: Path) -> None:
    package = '{"scripts": {"build": "vite build"}, "dependencies": {"pg": "8"}, "devDependencies": {"vite": "6"}}'
    found = recipe(write(tmp_path, {"package.json": package, "package-lock.json": "{}"}))
    assert found
    assert found.install == ("npm ci --no-fund --omit=dev",)
    assert found.finish[-2:] == ("npm ci --no-fund", "npm run build")


def test_what_is_installed_can_be_left_to_somebody_else(tmp_path: Path) -> None:
    assert recipe(write(tmp_path, PYTHON, ", install: false")) is None
    found = recipe(write(tmp_path, PYTHON, ", install: false, build: [make all], build_packages: [make]"))
    assert found
    assert (found.install, found.finish, found.packages) == ((), ("make all",), ("make",))


def test_a_php_site_that_comes_whole_is_taken_as_it_is(tmp_path: Path) -> None:
    whole = {"composer.json": "{}", "index.php": "", "vendor/autoload.php": "<?php\n"}
    (tmp_path / "site/vendor").mkdir(parents=True)
    assert recipe(write(tmp_path, whole)) is None
    # What somebody installed on their own computer is brought to what the lock says.
    assert recipe(write(tmp_path, {"composer.lock": "{}"}))


def test_an_image_is_built_fetched_or_taken_from_a_file(tmp_path: Path) -> None:
    def commands(options: str) -> tuple[str, ...]:
        file = write(tmp_path, {"Containerfile": "FROM scratch\n", "site.tar": "an image"})
        file.write_text(file.read_text().replace("source: site, command: gunicorn wsgi", options))
        found = recipe(file)
        assert found
        assert found.on_server
        assert "system check --repair" in found.finish[0], "no release is made of an image that a power cut damaged"
        return found.finish[1:-2]

    (build,) = commands("source: site, image: Containerfile")
    assert " build --network=host " in build
    (load,) = commands("source: site, image: site.tar")
    assert " load --quiet --input=site.tar" in load
    (pull,) = commands("image: 'docker://me/shop:1.4', command: --verbose")
    assert ' pull --quiet docker://me/shop:1.4) && podman tag "$image_id" ' in pull
    (pull,) = commands("image: 'registry.example.org/me/shop:1.4', registry: me@registry.example.org")
    assert "podman login --username=me --password-stdin registry.example.org && " in pull
    assert " pull --quiet registry.example.org/me/shop:1.4 " in pull
    found = recipe(tmp_path / "cluster.yaml")
    assert found
    # What podman writes down of the login is where the build leaves nothing.
    assert found.environment["REGISTRY_AUTH_FILE"] == "/tmp/registry.json"
    assert found.secrets == ("REGISTRY_PASSWORD",)


@pytest.mark.parametrize(
    ("options", "why"),
    [
        ("source: site, image: Dockerfile", "it has no Dockerfile"),
        ("image: Containerfile", "'Containerfile' is not a valid image name.*set `source`"),
        ("image: registry.example.org/me/shop, packages: [curl]", "does not apply to an image"),
        ("image: registry.example.org/me/shop, package: shop", "both `image` and `package` are given"),
        (
            "source: site, command: x, registry: me@registry.example.org",
            "there is no image to fetch from this registry",
        ),
    ],
)
def test_an_image_that_cannot_be_had_is_refused(tmp_path: Path, options: str, why: str) -> None:
    file = write(tmp_path, PYTHON)
    file.write_text(file.read_text().replace("source: site, command: gunicorn wsgi", options))
    with pytest.raises(SpecError, match=f"(?s){why}"):
        load(file)


@pytest.mark.parametrize(("name", "text"), [("package.json", "{"), ("pyproject.toml", "[project")])
def test_a_file_that_cannot_be_read_is_named(tmp_path: Path, name: str, text: str) -> None:
    with pytest.raises(SpecError, match=f"'site' cannot be installed: {name}"):
        load(write(tmp_path, {name: text}))


def test_the_same_files_with_other_dependencies_are_another_release() -> None:
    one, other = (
        release_directories("/opt/app", "a" * 64 + "+" + "b" * 64),
        release_directories("/opt/app", "a" * 64 + "+" + "c" * 64),
    )
    assert one[0] != other[0]
    assert release_directories("/opt/app", "a" * 64) == ("/opt/app/releases/aaaaaaaaaaaa", "")


def sent(folder: Path, *parts: tuple[str, bytes]) -> Releases:
    """Have a server build a release, which answers with these parts; return the store."""
    events = [{"event": "data", "part": name, "data": base64.b64encode(data).decode()} for name, data in parts]
    text = "".join(json.dumps(each) + "\n" for each in (*events, {"event": "answer", "answer": {}}))
    wire, releases = FakeWire("a", lambda *_: Output(0, text)), Releases(folder)
    what = BuildInputs(release_name("a" * 64, "b" * 64), Recipe("/opt/x"), (), {}, releases.pieces("app"))
    asyncio.run(build("a", wire, what, releases, lambda _: None))
    return releases


def test_what_a_build_prints_shows_no_secret(tmp_path: Path) -> None:
    events = ({"event": "note", "text": "token s3cret"}, {"event": "answer", "answer": {}})
    wire = FakeWire("a", lambda *_: Output(0, "".join(json.dumps(each) + "\n" for each in events)))
    what, told = (
        BuildInputs(release_name("a" * 64, "b" * 64), Recipe("/opt/x"), (), {"TOKEN": "s3cret"}),
        list[object](),
    )
    asyncio.run(build("a", wire, what, Releases(tmp_path), told.append))
    assert "a: token" in repr(told)
    assert "s3cret" not in repr(told)


def test_a_long_line_of_a_build_shows_no_part_of_a_secret(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    token, events, told = "s3cret" * 30, list[object](), list[object]()
    monkeypatch.setattr(onhost_build, "MIN_REPORT_INTERVAL_S", -1)
    monkeypatch.setattr(onhost_build, "emit_event", lambda **event: events.append(event))
    with subprocess.Popen(("echo", token, "x" * 200), stdout=subprocess.PIPE) as process:
        onhost_build.report_progress(process)
    lines = "".join(json.dumps(each) + "\n" for each in (*events, {"event": "answer", "answer": {}}))
    what = BuildInputs(release_name("a" * 64, "b" * 64), Recipe("/opt/x"), (), {"TOKEN": token})
    asyncio.run(build("a", FakeWire("a", lambda *_: Output(0, lines)), what, Releases(tmp_path), told.append))
    assert "s3cret" not in repr(told)
    assert "x" * 50 in repr(told)
    assert "x" * 150 not in repr(told)


@pytest.mark.parametrize(
    ("label", "line", "advice"),
    [
        ("building the image", "Error: pinging container registry registry.example.org", "cannot reach the registry"),
        (
            ".venv/bin/pip install -r requirements.txt",
            "error: subprocess-exited-with-error",
            "the servers' Python 3.",
        ),
        ("building the image", "error: subprocess-exited-with-error", ""),
    ],
)
def test_a_failed_build_names_its_likely_cause(monkeypatch, label: str, line: str, advice: str) -> None:
    monkeypatch.setattr(onhost_build, "emit_event", lambda **_: None)
    with pytest.raises(HostError, match=line) as failure:
        onhost_build.run_with_progress(["sh", "-c", f"echo {line}; exit 1"], label)
    _, has_cause, cause = str(failure.value).partition("likely cause: ")
    assert (bool(has_cause), advice in cause) == (bool(advice), True)


def archive(folder: Path, name: str, text: str) -> bytes:
    (folder / "file").write_text(text)
    return pack_to_bytes([(name, folder / "file", 0o644)])


def test_a_server_that_builds_gets_nothing_past_the_operator(tmp_path: Path) -> None:
    """What it sends goes to all servers: a stranger there must not reach them, or this computer."""
    film = sha256(b"film").hexdigest()
    names = archive(tmp_path, PIECES, json.dumps({"film": film}))
    whole = (
        ("release", names),
        (film, archive(tmp_path, film, "film")),
        ("dependencies", archive(tmp_path, "x", "")),
    )
    assert sent(tmp_path / "good", *whole).stored_digests() == {"a" * 64, "b" * 64, film}
    for strange in (
        ("../../.ssh/authorized_keys", b"key"),
        ("c" * 64, archive(tmp_path, "c" * 64, "another")),
        ("release", archive(tmp_path, PIECES, '{"film": "../vault"}')),
        ("dependencies", names),
    ):
        with pytest.raises(RunError):
            sent(tmp_path / "store", strange)
        assert not [path for path in (tmp_path / "store").rglob("*") if path.is_file()]


def test_a_server_that_builds_neither_gets_nor_changes_another_application(tmp_path: Path) -> None:
    """A release's pieces are sent to its hosts. A digest is the SHA-256 of a text that a server may know."""
    releases, film, inputs = Releases(tmp_path / "store"), sha256(b"film").hexdigest(), sha256(b"inputs").hexdigest()
    with_film = archive(tmp_path, PIECES, json.dumps({"film": film}))
    for digest, data in ((inputs, with_film), (film, archive(tmp_path, film, "film"))):
        with releases.open_new_archive(digest) as file:
            file.write(data)
    releases.select_releases({"wiki": inputs})
    releases.mark_live()
    (tmp_path / "next").write_text("next inputs")
    coming = sha256(b"next inputs").hexdigest()
    for strange in (
        ("release", with_film),
        ("release", archive(tmp_path, PIECES, json.dumps({"code": inputs}))),
        (inputs, archive(tmp_path, inputs, "inputs")),
        (coming, pack_to_bytes([(coming, tmp_path / "next", 0o644), ("index.php", tmp_path / "next", 0o644)])),
    ):
        with pytest.raises(RunError, match="the build was discarded"):
            sent(releases.folder, strange)
        assert releases.stored_digests() == {inputs, film}
        assert releases.archive_path(inputs).read_bytes() == with_film
    releases.select_releases({"app": inputs})
    releases.mark_live()
    assert "a" * 64 in sent(releases.folder, ("release", with_film)).stored_digests(), (
        "its own pieces need not come again"
    )


def test_first_releases_of_two_applications_are_chosen_together(tmp_path: Path) -> None:
    """One after the other, choosing the first would remove what was built for the second."""
    releases = sent(
        tmp_path, ("release", archive(tmp_path, "page", "")), ("dependencies", archive(tmp_path, "x", ""))
    )
    releases.store("c" * 64, lambda: [("page", tmp_path / "file", 0o644)])
    # An apply has none to choose, as a rule. What a rollback left stays then.
    releases.select_releases({})
    releases.select_releases({"app": "c" * 64, "news": release_name("a" * 64, "b" * 64)})
    assert releases.stored_digests() == {"a" * 64, "b" * 64, "c" * 64}


def test_what_a_release_is_built_from_is_never_taken_for_it(tmp_path: Path) -> None:
    file = write(tmp_path, {"index.html": ""}, ", build: [make]")
    spec = load(file)
    with pytest.raises(RunError, match="is not in"):
        store_release(file, spec, spec.sources["app"])
    assert not Releases.beside(file).stored_digests()
