"""What podman is given for a Dockerfile. `tests/lab/test_languages.py` builds the same files."""

import json
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from holdfast.common.debian import STABLE
from holdfast.config.errors import SourceError
from holdfast.config.sources.recipe import Recipe, has_same_source, rebuilt_release_name, release_directories
from holdfast.core.contract.member import Member
from holdfast.core.contract.probes import Reading, State
from holdfast.core.design.design import make_design
from holdfast.core.status.output import _upkeep_lines
from holdfast.core.status.status import derive_status
from holdfast.engines.app.dockerfile import adapt_dockerfile
from holdfast.engines.app.readings import read_image_age
from holdfast.engines.app.recipes import recipe
from holdfast.engines.app.service import image_age
from tests.support.cluster_files import build_spec, cluster_file
from tests.support.project import DATA

BUILT = "source: web, image: docker/Dockerfile"


def spec_of(options: str):
    return build_spec(cluster_file(f"edge: {{}}, app: {{{options}}}", hosts="a"))


def recipe_for(options: str, files: dict[str, str]) -> Recipe:
    found = recipe(spec_of(options).layers["app"], STABLE, lambda name: files.get(name, ""))
    assert found
    return found


@pytest.mark.parametrize(
    ("line", "adapted"),
    [
        ("COPY --link --chmod=+x a b", "COPY --chmod=755 a b"),
        ("ADD --link=true a b", "ADD a b"),
        ("COPY --from=BUILD a b", "COPY --from=build a b"),
        ("RUN echo --link \\\n  # no\n\n  COPY", "RUN echo --link COPY"),
        ("RUN --mount=target=.,rw,from=Build make", "RUN --mount=type=bind,target=.,rw,from=build make"),
        ("RUN --mount=type=cache,target=/c,sharing=private make", "RUN --mount=type=cache,target=/c make"),
        ("COPY <<E /x\nCOPY --link a b\nE", "COPY <<E /x COPY --link a b E"),
    ],
)
def test_only_what_podman_lacks_is_changed(line: str, adapted: str) -> None:
    text = adapt_dockerfile(f"\ufeffFROM a AS Build\r\nFROM b\n{line}\n", {}).text
    assert " ".join(text.split()) == f"# escape=\\ FROM a AS build FROM b {adapted}"


def test_a_stage_may_have_the_name_of_its_image() -> None:
    text = "FROM composer AS composer\nFROM php:8\nCOPY --from=Composer a b\n"
    assert adapt_dockerfile(text, {}).images == ("composer", "php:8")


def test_a_changed_script_changes_a_line_that_podman_compares() -> None:
    first, second = (adapt_dockerfile(f"FROM a\nRUN <<E\n{script}\nE\n", {}).text for script in ("one", "two"))
    assert first.partition("RUN")[0] != second.partition("RUN")[0]


def test_only_an_argument_that_a_line_uses_keeps_it_from_the_cache() -> None:
    text = "ARG A=1 B=$A\nFROM a\nARG B OTHER\nENV VERSION=${B}\n"
    same, changed = (adapt_dockerfile(text, {name: "2"}).text for name in ("OTHER", "A"))
    assert same == adapt_dockerfile(text, {}).text != changed


def test_images_are_told_from_stages() -> None:
    dockerfile = adapt_dockerfile((DATA / "docker-syntax/deploy/Dockerfile").read_text(), {"VERSION": "1"})
    assert dockerfile.images == ("busybox-stand-in:1", "no-such-image")
    assert dockerfile.mounted_paths == ("lock.txt",)


def test_only_names_without_a_registry_are_looked_up_as_in_docker() -> None:
    text = "FROM ruby:3\nFROM example.org/a\nFROM localhost/b\nFROM c:5000/d\n"
    text += "COPY --from=me/tool:1.2 a b\nCOPY --from=0 a b"
    assert "for name in ruby:3 me/tool:1.2; " in recipe_for(BUILT, {"docker/Dockerfile": text}).finish[1]
    assert "for name in nginx:1; " in recipe_for("image: 'nginx:1'", {}).finish[1]


def test_a_syntax_error_is_named_with_its_line() -> None:
    with pytest.raises(ValueError, match=r"docker/Dockerfile: .* line 2: unknown instruction: COPYY"):
        recipe_for(BUILT, {"docker/Dockerfile": "FROM a\nCOPYY a b\n"})


@pytest.mark.parametrize("name", ["docker/Dockerfile.dockerignore", "api/.dockerignore", "api/.containerignore"])
def test_the_ignore_file_is_that_of_the_dockerfile_or_of_its_context(name: str) -> None:
    files = {"docker/Dockerfile": "FROM a", ".dockerignore": "wrong", "api/.dockerignore": "second", name: ".env"}
    assert recipe_for(f"{BUILT}, build_context: api", files).inputs[".holdfast/ignore"].split() == [
        ".env",
        ".holdfast",
    ]


def test_a_rebuilt_release_has_a_folder_of_its_own_and_the_same_source() -> None:
    built = recipe_for(BUILT, {"docker/Dockerfile": "FROM a"})
    first = built.release("a" * 64)
    builds = (first, rebuilt_release_name(first, "1"), rebuilt_release_name(first, "2"))
    assert len({release_directories("/opt", name) for name in builds}) == 3
    assert all(has_same_source(first, name) for name in builds)
    assert not has_same_source(first, built.release("b" * 64))
    assert not has_same_source(first, replace(built, inputs={}).release("a" * 64))


def test_status_shows_the_age_of_the_first_real_date_of_an_image(tmp_path: Path) -> None:
    assert read_image_age(image_age.collect(str(tmp_path))) == Reading(State.OK)
    now = datetime.now(UTC)
    dates = ("1970-01-01T00:00:00Z", (now - timedelta(days=200)).isoformat(), now.isoformat())
    documents = {
        "index.json": {"manifests": [{"digest": "sha256:a"}]},
        "blobs/sha256/a": {"config": {"digest": "sha256:b"}},
        "blobs/sha256/b": {"history": [{"created": text} for text in dates]},
    }
    (tmp_path / "blobs/sha256").mkdir(parents=True)
    for name, document in documents.items():
        (tmp_path / name).write_text(json.dumps(document))
    design = make_design(spec_of("image: shop"))
    status = derive_status(design, {Member("app", "a"): read_image_age(image_age.collect(str(tmp_path)))})
    notes = [line.text.plain for line in _upkeep_lines(status)]
    assert any("app's image is 200 days old; holdfast release --rebuild" in note for note in notes)


@pytest.mark.parametrize("options", ["", ", install: false", ", install: false, build: [make]"])
def test_php_gets_the_extensions_of_the_project_and_of_its_dependencies(options: str) -> None:
    lock = {"packages": [{"require": {"ext-GMP": "*"}}, {}], "packages-dev": [{"require": {"ext-soap": "*"}}]}
    own = {"require": {"php": "^8", "ext-imagick": "*", "ext-json": "*", "ext-x; reboot": "*"}}
    files = {"composer.json": json.dumps(own), "composer.lock": json.dumps(lock)}
    found = recipe_for(f"source: web, php: .{options}", files)
    assert found.runtime_packages == ("php-gmp", "php-imagick")
    assert not found.finish or {*found.runtime_packages} <= {*found.packages}


def test_a_lock_file_that_is_too_large_blocks_no_release() -> None:
    def read(name: str) -> str:
        if name == "composer.lock":
            raise SourceError("has too many bytes")
        return '{"require": {"ext-soap": "*"}}' if name == "composer.json" else ""

    assert recipe(spec_of("source: web, php: .").layers["app"], STABLE, read).runtime_packages == ("php-soap",)
