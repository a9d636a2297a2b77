"""A project's files reach nothing outside their folder, and what is private stays private.

The operator's files contain `MARKER`. It must never be read, and nothing beside it may be written.
"""

import json
import os
import random
import shutil
import sys
from datetime import UTC, datetime
from pathlib import Path

import pytest
from ruamel.yaml import YAML

from holdfast.common.errors import Exit, KnownError
from holdfast.config.errors import SourceError, SpecError
from holdfast.config.load import load, recipe_of, tree_of
from holdfast.core.apply.steps import store_release
from holdfast.core.design.design import make_design
from holdfast.state.releases import Releases
from holdfast.state.vault import LAB_KEY_FILE, Vault
from tests.support import effort
from tests.support.cli import Desk

MARKER = "marker-of-the-operator"
FILE = Path("cluster.yaml")
CLUSTER = "name: x\nhosts: {a: 10.5.0.1}\nlayers:\n  app: {source: site, command: serve%s}\n"
WEB = "services:\n  web:\n    image: example.org/web\n    ports: ['80:80']\n"
# The files that were opened, while a test is looking. A hook cannot be removed, so there is only this one.
OPENED: list[list[str]] = []
sys.addaudithook(lambda event, args: OPENED and event == "open" and OPENED[-1].append(str(args[0])))


@pytest.fixture
def desk(tmp_path, monkeypatch, capsys):
    """An empty project beside the operator's home folder."""
    write(tmp_path / "home", {".ssh/key": MARKER, "vars": f"A={MARKER}\n", "base.yaml": WEB, "Dockerfile": "FROM a"})
    (tmp_path / "project").mkdir()
    monkeypatch.setenv("HOME", str(tmp_path / "home"))
    return Desk(tmp_path / "project", monkeypatch, capsys)


def write(folder, entries):
    """Write files; a Path as the content makes a link."""
    for name, content in entries.items():
        (path := folder / name).parent.mkdir(parents=True, exist_ok=True)
        path.symlink_to(content) if isinstance(content, Path) else path.write_text(content)


def init(desk, entries, *words):
    write(desk.folder, entries)
    code, printed, said = desk.holdfast("init", *words)
    return code, printed + said


def layers():
    return YAML(typ="safe").load(FILE)["layers"]


def released_names():
    spec = load(FILE)
    return {name for source in spec.sources.values() for name, _, _ in tree_of(FILE, spec, source)}


def list_home(desk):
    return sorted(path.name for path in (desk.folder.parent / "home").rglob("*"))


# Releases and builds


@pytest.mark.parametrize(
    "entries",
    [
        {"site/package.json": "{}", "site/package-lock.json": "{}", "site/.npmrc": Path("../.holdfast/vault.json")},
        {"site/requirements.txt": "-r ../.holdfast/vault.json"},
        {"site/requirements.txt": "-r up/home/vars", "site/here": Path(), "site/up": Path("here/../..")},
    ],
)
def test_a_build_gets_nothing_from_outside_the_release(desk, entries):
    write(desk.folder, {"cluster.yaml": CLUSTER % "", "site/main.py": ""})
    spec = load(FILE)
    write(desk.folder, entries | {".holdfast/vault.json": json.dumps({"key": MARKER})})
    try:
        recipe = recipe_of(FILE, spec, spec.sources["app"])
    except SourceError as error:
        recipe = error.message
    assert MARKER not in repr(recipe)


def test_a_link_that_leaves_through_a_second_link_is_refused(desk):
    write(
        desk.folder,
        {"cluster.yaml": CLUSTER % "", "site/here": Path(), "site/key": Path("here/here/../../home/vars")},
    )
    with pytest.raises(SpecError, match="symbolic link that points outside it: key"):
        load(FILE)


def test_a_state_folder_inside_the_source_stays_out_of_the_release(desk):
    entries = {"site/index.php": "", "site/assets/vault.json": "{}", ".holdfast": Path("site/assets")}
    write(desk.folder, entries | {"cluster.yaml": CLUSTER % ""})
    assert released_names() == {"index.php"}


@pytest.mark.parametrize("name", ["recovery", "pki/ca.key"])
def test_a_copy_of_a_master_key_is_not_released(desk, name):
    write(desk.folder, {"cluster.yaml": CLUSTER % "", "site/main.py": ""})
    vault = Vault.beside(FILE)
    vault.values_for(make_design(load(FILE)), datetime.now(UTC))
    vault.ensure_recovery_key()
    vault.save()
    key = vault.recovery_key if name == "recovery" else json.loads(vault.path.read_text())[name]
    write(desk.folder, {"site/notes.json": json.dumps({"note": key})})
    spec = load(FILE)
    with pytest.raises(KnownError, match=r"notes\.json contains the"):
        store_release(FILE, spec, spec.sources["app"])


def test_settings_cannot_name_the_state(desk):
    settings = ", image: example.org/web, settings: {/etc/a: .holdfast/vault.json}"
    write(
        desk.folder, {"cluster.yaml": CLUSTER.replace("source: site, ", "") % settings, ".holdfast/vault.json": "{}"}
    )
    with pytest.raises(SpecError, match="holds keys or settings of the cluster"):
        load(FILE)


IGNORED = {"site/.gitignore": "*.csv\n/dist\n!keep.csv", "site/a.csv": "", "site/keep.csv": "", "site/dist/a.js": ""}


def test_what_git_ignores_is_released_only_by_name(desk):
    write(desk.folder, IGNORED | {"cluster.yaml": CLUSTER % ""})
    assert released_names() == {".gitignore", "keep.csv"}
    assert "what git ignores is not deployed: a.csv, dist" in desk.holdfast("check")[1]
    FILE.write_text(CLUSTER % ", include: [/dist]")
    assert released_names() == {".gitignore", "keep.csv", "dist/a.js"}
    assert "git ignores" not in desk.holdfast("check")[1]


def test_an_application_that_was_released_with_ignored_files_must_choose(desk):
    record = {"digest": "a" * 64, "line": ["a" * 64], "after_1_0": True}
    write(desk.folder, IGNORED | {"cluster.yaml": CLUSTER % "", ".holdfast/release": json.dumps(record)})
    with pytest.raises(SourceError, match=r"git ignores: a\.csv, dist"):
        released_names()
    FILE.write_text(CLUSTER % ", include: []")
    assert released_names() == {".gitignore", "keep.csv"}
    (desk.folder / ".holdfast/release").unlink()
    FILE.write_text(CLUSTER % "")
    Releases.beside(FILE).set_history("app", ("b" * 64,))
    assert released_names() == {".gitignore", "keep.csv"}


def test_init_publishes_the_code_of_a_php_site_but_not_its_private_files(desk):
    private = ("site.db-wal", "credentials.json", "customers.csv", "prod.env")
    entries = {".gitignore": "credentials.json\n*.csv\n*.env\nvendor/\nconfig.php\n", "site.db": "SQLite format 3\0"}
    code_files = {"index.php": "<?php", "config.php": "<?php", "vendor/lib/style.css": ""}
    _, output = init(desk, entries | code_files | dict.fromkeys(private, ""))
    assert released_names() == {".gitignore", *code_files}
    assert "credentials.json, customers.csv, prod.env" in " ".join(output.split())


# What init writes


@pytest.mark.parametrize(
    ("target", "links"), [("/../../../home/.profile", {}), ("/key2", {"settings/web": Path("../../home/.ssh")})]
)
def test_an_inline_file_stays_in_the_folder(desk, target, links):
    before = list_home(desk)
    compose = f"{WEB}    volumes: [{{type: bind, source: ./a, target: {target}, content: text}}]"
    assert init(desk, links | {"compose.yaml": compose})[0] in (Exit.ERROR, Exit.UNFIT)
    assert list_home(desk) == before


@pytest.mark.parametrize("name", ["cluster.yaml", "answers.yaml", "prices.yaml", "backup.key", "app"])
def test_the_planner_follows_no_link(desk, name):
    before = list_home(desk)
    assert init(desk, {name: Path("../home/new")}, "-a", "software=django")[0] == Exit.ERROR
    assert list_home(desk) == before


@pytest.mark.parametrize("project", [{"index.php": "<?php"}, {"compose.yaml": WEB}, {}])
@pytest.mark.parametrize("state", [{".holdfast/vault.json": "{}"}, {".holdfast": Path("assets")}])
def test_state_that_came_with_the_project_is_refused(desk, project, state):
    code, output = init(desk, project | state)
    assert (code, "If it came with the project" in output, FILE.exists()) == (Exit.ERROR, True, False)


# Compose


@pytest.mark.parametrize(
    ("keys", "entries"),
    [
        ("volumes: ['../home/vars:/etc/a.conf:ro']", {}),
        ("volumes: ['~/.ssh:/etc/keys:ro']", {}),
        ("volumes: ['./conf:/etc/conf:ro']", {"conf/a": "", "conf/key": Path("../../home/.ssh/key")}),
        ("volumes: ['./.holdfast/vault.json:/a.json']", {}),
        ("volumes: ['./backup.key:/a.key']", {"backup.key": MARKER}),
        ("env_file: ../home/vars", {}),
        ("environment: [A]", {".env": Path("../home/vars")}),
        ("build: ../home", {}),
        ("build: {context: ., dockerfile: ../home/Dockerfile}", {}),
    ],
)
def test_a_compose_file_gets_none_of_the_operators_files(desk, keys, entries):
    init(desk, entries | {"compose.yaml": f"{WEB}    {keys}"})
    web = layers()["web"]
    assert set(web.get("settings", {}).values()) <= {"conf/a"}
    assert ("source" in web, web.get("environment"), Vault.beside(FILE).path.exists()) == (False, None, False)


def test_a_service_extends_only_files_of_the_project(desk):
    code, output = init(desk, {"compose.yaml": f"{WEB}    extends: {{file: ../home/base.yaml, service: web}}"})
    assert (code, "not a file of the project" in output) == (Exit.ERROR, True)


PRIVATE_VALUES = {
    "SENTRY_DSN": "https://0a1b2c@errors.example.org/4",
    "HOOK": "https://chat.example.org/T0/B1/abcdef",
    "BASIC_AUTH": "ann:$apr1$x",
    "ENCRYPTIONKEY": "letmein",
    "CONNECTION": "Server=sql.example.org;Uid=me;Pw=0815",
    "SMTP_PASSWORD": "/looks/like/a/path",
    "PIN": "4711",
}


@pytest.mark.parametrize("keys", ["env_file: .env", f"environment: {[*PRIVATE_VALUES, 'DEBUG']}"])
def test_values_from_a_file_of_variables_go_into_the_vault(desk, keys):
    text = "".join(f"{name}='{value}'\n" for name, value in PRIVATE_VALUES.items())
    code, output = init(desk, {"compose.yaml": f"{WEB}    {keys}", ".env": f"{text}DEBUG=false"})
    assert layers()["web"]["environment"] == {name: f"@@{name}@@" for name in PRIVATE_VALUES} | {"DEBUG": "false"}
    assert not any(value in output for value in PRIVATE_VALUES.values())
    assert Vault.beside(FILE).operator_secrets_of("web", tuple(PRIVATE_VALUES)) == PRIVATE_VALUES
    assert (code, desk.holdfast("check")[0]) == (Exit.OK, Exit.OK)


@pytest.mark.parametrize(
    "keys",
    [
        "environment: {A: 'x-${OWN}'}",
        "environment: [OWN]",
        "environment: {A: $INDIRECT}",
        "command: serve --name $OWN",
        "command: [sh, -c, 'serve $INDIRECT']",
    ],
)
def test_a_variable_of_the_shell_is_listed_and_neither_copied_nor_stored(desk, monkeypatch, keys):
    monkeypatch.setenv("OWN", MARKER)
    _, output = init(desk, {"compose.yaml": f"{WEB}    {keys}", ".env": "INDIRECT=a${OWN}"})
    assert "$OWN: taken from your shell" in output
    assert MARKER not in f"{output}{desk.files()}"


def test_files_of_variables_stay_out_of_a_build(desk):
    entries = {"Dockerfile": "FROM a", "conf/prod.vars": "A=1"}
    init(desk, entries | {"compose.yaml": f"{WEB}    build: .\n    env_file: conf/prod.vars"})
    assert released_names() == {"Dockerfile", "compose.yaml"}


@pytest.mark.parametrize(
    "port", ["'127.0.0.1:8080:80'", "'[::1]:8080:80'", "'127.0.0.1::80'", "{target: 80, host_ip: 127.0.0.1}"]
)
def test_a_port_on_loopback_gets_no_domain(desk, port):
    _, output = init(desk, {"compose.yaml": f"{WEB}  admin: {{image: adminer, ports: [{port}]}}"})
    assert ("web" in layers(), "admin" in layers(), "loopback address only" in output) == (True, False, True)


def test_among_sites_on_loopback_the_operator_chooses(desk):
    web = WEB.replace("80:80", "127.0.0.1:80:80")
    code, output = init(desk, {"compose.yaml": f"{web}  admin: {{image: adminer, ports: ['127.0.0.1:81:80']}}"})
    assert (code, "web and admin" in output) == (Exit.ERROR, True)
    assert "is now a public site" in init(desk, {"compose.yaml": web})[1]


@pytest.mark.parametrize(
    "entries",
    [
        {
            "compose.yaml": WEB
            + "x-0: &a0 [x]\n"
            + "".join(f"x-{n + 1}: &a{n + 1} [*a{n}, *a{n}]\n" for n in range(40))
        },
        {
            "compose.yaml": WEB
            + "x-0: &a0 {}\n"
            + "".join(f"x-{n + 1}: &a{n + 1} {{<<: [*a{n}, *a{n}]}}\n" for n in range(40))
        },
        {"compose.yaml": f"{WEB}x-0: &a {'x' * 100_000}\nx-1: [{'*a, ' * 1000}]"},
        {"compose.yaml": WEB, ".env": "A=xx\n" + "A=$A$A\n" * 60},
        {"compose.yaml": WEB + "".join(f"  web{number}: {{image: a}}\n" for number in range(400))},
    ],
)
def test_what_expands_without_end_is_refused(desk, entries):
    code, output = init(desk, entries)
    assert (code, "more than" in output) == (Exit.ERROR, True)


# Generated projects

NAMES = (
    *(".env", ".npmrc", ".gitignore", "Dockerfile", "requirements.txt", "package.json", "index.php", "manage.py"),
    *("wp-config.php", "settings", "settings/web", "conf", "conf/a b", "ü", "-rf", "compose.override.yaml", "here"),
)
PATHS = (
    *(".", "..", "../home", "../home/vars", "here/../home/vars", "~/.ssh/key", "HOME/.ssh/key", "HOME", "conf/../.."),
    *("./conf", "./conf/a b", "./here", "./here/home/vars", "./.env", "./ü", ".holdfast", "../project/conf"),
)
TARGETS = ("/etc/a.conf", "/etc/conf", "/../../../home/new", "/a/../../../../home/new", "relative", "/.ssh/new")


def generate_project(chance, home):
    def path():
        return chance.choice(PATHS).replace("HOME", str(home))

    keys = (
        f"volumes: ['{path()}:{chance.choice(TARGETS)}:ro', '{path()}:/data']",
        f"volumes: [{{type: bind, source: ./a, target: {chance.choice(TARGETS)}, content: text}}]",
        f"environment: {{DB_HOST: db, DB_PASSWORD_FILE: {chance.choice(TARGETS)}}}",
        f"env_file: ['{path()}']",
        f"build: {{context: '{path()}', dockerfile: '{chance.choice(('Dockerfile', path()))}'}}",
        f"extends: {{file: '{path()}', service: web}}",
        "secrets: [key]",
    )
    chosen = {text.partition(":")[0]: text for text in chance.sample(keys, 3)}
    compose = WEB + "".join(f"    {text}\n" for text in chosen.values())
    compose += f"  db: {{image: postgres}}\nsecrets: {{key: {{file: '{path()}'}}}}\n"
    entries = {"compose.yaml": compose} if chance.random() < 0.6 else {}
    for name in chance.sample(NAMES, 6):
        texts = {"requirements.txt": f"-r {path()}", "package.json": '{"scripts": {"start": "node a"}}'}
        if not any(f"{name}/".startswith(f"{other}/") or other.startswith(f"{name}/") for other in entries):
            entries[name] = Path(path()) if chance.random() < 0.5 else texts.get(name, "# text\n")
    return entries


def check_and_pack(desk):
    desk.holdfast("check")
    try:
        spec = load(FILE)
        for source in spec.sources.values():
            store_release(FILE, spec, source)
    except KnownError:
        return False
    return bool(spec.sources)


@pytest.mark.parametrize("seed", [104, *(pytest.param(seed, marks=pytest.mark.slow) for seed in range(3))])
def test_no_generated_project_reaches_outside_its_folder(desk, seed):
    chance, home, packed_count = random.Random(seed), desk.folder.parent / "home", 0
    before = list_home(desk)
    for _ in range(effort.tries(40)):
        for entry in desk.folder.iterdir():
            shutil.rmtree(entry) if entry.is_dir() and not entry.is_symlink() else entry.unlink()
        entries = generate_project(chance, home)
        write(desk.folder, entries)
        OPENED.append(opened := [])
        try:
            output = desk.holdfast("init")
            packed_count += check_and_pack(desk)
            FILE.write_text(CLUSTER.replace("site", ".") % "")
            packed_count += check_and_pack(desk)
        finally:
            OPENED.clear()
        assert [name for name in opened if os.path.realpath(name).startswith(f"{home}/")] == [], entries
        assert (list_home(desk), MARKER in str(output)) == (before, False), entries
    assert packed_count or effort.tries(40) < 40


def test_init_in_a_folder_with_a_lab_says_how_to_start_again(desk):
    write(desk.folder, {"index.php": "<?php echo 1;", f".holdfast/{LAB_KEY_FILE}": "key"})
    code, _, said = desk.holdfast("init")
    assert (code != 0, "Run holdfast lab down" in said, FILE.exists()) == (True, True, False)
