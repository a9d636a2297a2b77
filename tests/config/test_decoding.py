"""A small file means the same however an editor or a shell has saved it, or its error names the cause."""

import json
from pathlib import Path

import pytest

from holdfast.config import yamltext
from holdfast.config.errors import SpecError
from holdfast.config.load import cluster_text, load
from holdfast.config.sources.named_paths import read_named_file
from holdfast.config.sources.project_folder import ProjectFolder
from holdfast.config.validation.refusals import refuse_unsafe_applications
from holdfast.core.design.design import make_design
from holdfast.core.errors import RunError
from holdfast.core.opening import is_lab_copy
from holdfast.features.init.planning.reading import format_answers_file, read_answers
from holdfast.features.init.project.folder import IMAGE_FILE
from holdfast.features.maintenance.steps import read_page
from holdfast.state.key_leaks import refuse_master_keys
from tests.support.init_projects import make_plan

CLUSTER = "name: shop\nhosts: {a: 10.5.0.1}\nlayers:\n  app:\n    source: web\n    command: serve\n"


@pytest.fixture(
    params=[
        ("utf-8-sig", "\r\n"),
        ("utf-16", "\r\n"),
        ("utf-16-le", "\r\n"),
        ("utf-16-be", "\n"),
        ("utf-32", "\r\n"),
        ("utf-8", "\r"),
    ],
    ids=repr,
)
def save(request, tmp_path: Path):
    encoding, newline = request.param

    def save_file(name: str, text: str) -> Path:
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text(text, encoding, newline=newline)
        return tmp_path / name

    return save_file


def test_init_reads_the_files_of_a_node_project(save, tmp_path: Path) -> None:
    save(".nvmrc", "22.11.0\n")
    save("package.json", json.dumps({"scripts": {"start": "node other.js"}}, indent=2))
    save("Procfile", "web: node server.js\nmailer: node mail.js\n")
    plan = make_plan(tmp_path, {})
    assert "FROM node:22-slim" in plan.new_files[IMAGE_FILE]
    assert "node server.js" in str(plan.app) + plan.new_files[IMAGE_FILE]
    assert "mailer" in plan.app["workers"]


def test_init_reads_the_version_of_python(save, tmp_path: Path) -> None:
    save(".python-version", "3.10.14\n")
    plan = make_plan(tmp_path, {"requirements.txt": "flask", "app.py": "site = Flask(__name__)"})
    assert "FROM python:3.10-slim" in plan.new_files[IMAGE_FILE]


def test_a_password_and_a_page_arrive_as_written(save, tmp_path: Path) -> None:
    path = save("password", "pä55 😀\n")
    assert read_named_file(tmp_path, path.name) == read_page(path) == "pä55 😀\n"


def test_a_cluster_file_is_read(save) -> None:
    path = save("cluster.yaml", CLUSTER)
    assert cluster_text(path) == CLUSTER
    assert not is_lab_copy(path)


def test_what_gitignore_names_stays_out_of_a_release(save, tmp_path: Path) -> None:
    save(".gitignore", "keys.txt\n*.log\n")
    save("keys.txt", "hunter2")
    assert [name for name, _, _ in ProjectFolder(tmp_path, include=()).list_files()] == [".gitignore"]


def test_a_password_in_an_unknown_encoding_is_refused(tmp_path: Path) -> None:
    (tmp_path / "web").mkdir()
    (tmp_path / "web/main.py").touch()
    (tmp_path / "smtp").write_text("hunter2ä", "cp1252")
    mail = "mail: {server: smtp.example.org, sender: me@example.org, user: me, password: smtp}\n"
    (tmp_path / "cluster.yaml").write_text(CLUSTER + mail)
    # A running cluster can still be inspected and restored.
    design = make_design(load(tmp_path / "cluster.yaml"))
    with pytest.raises(SpecError, match=r"yaml:7:\d+: mail.password: .* is not UTF-8 text; save it as UTF-8$"):
        refuse_unsafe_applications(tmp_path / "cluster.yaml", design)


@pytest.mark.parametrize(
    ("text", "place", "cause"),
    [
        (CLUSTER.replace("name: ", "name:\xa0"), (1, 6), "no-break space"),
        (CLUSTER.replace("source: ", "source:\xa0"), (5, 12), "no-break space"),
        (CLUSTER.replace("command: ", "command:\u202f"), (6, 13), "narrow no-break space"),
        (CLUSTER.replace("{a: ", "{a:\xa0"), (2, 11), "no-break space"),
        (CLUSTER.replace("  ", "\xa0 "), (4, 1), "no-break space"),
        (CLUSTER + "    packages:\n      -\xa0git\n", (8, 8), "no-break space"),
        (f"```yaml\n{CLUSTER}```\n", (1, 1), "code fence"),
        (f"Here is your file:\n\n```\n{CLUSTER}```\n", (3, 1), "code fence"),
    ],
)
def test_yaml_that_was_copied_from_a_page_is_refused_with_the_cause(text: str, place, cause: str) -> None:
    _, (error,) = yamltext.read(text, "cluster.yaml")
    assert (error.line, error.column) == place
    assert cause in error.message


def test_an_unusual_space_in_a_value_stays() -> None:
    root, errors = yamltext.read("a: Prix:\xa010\xa0€\nb: |\n  c:\xa0d\n  ```\n", "cluster.yaml")
    assert not errors
    assert yamltext.to_plain_data(root) == {"a": "Prix:\xa010\xa0€", "b": "c:\xa0d\n```\n"}


def test_an_answer_may_have_an_emoji_with_a_joiner() -> None:
    answers = read_answers("notes: ask 👩\u200d💻", "answers.yaml")
    assert read_answers(format_answers_file(answers), "answers.yaml").texts["notes"] == "ask 👩\u200d💻"
    with pytest.raises(SpecError, match=r"U\+202E"):
        read_answers("notes: a\u202eb", "answers.yaml")


@pytest.mark.parametrize(
    ("text", "name"), [("a-recovery-key\n", "the recovery key"), ("-PRIVATE KEY-----\nheader\nsecret\n", "the CA")]
)
def test_a_master_key_is_found_in_every_encoding_that_is_read(save, text: str, name: str) -> None:
    with pytest.raises(RunError, match=f"contains {name}"):
        refuse_master_keys([save("password", text)], "a-recovery-key", {"the CA": "begin\nheader\nsecret\n"})
