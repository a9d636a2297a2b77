"""`init --compose`: what the services of a Compose file become, and what is reported instead."""

import random
import re
import shutil
from io import StringIO
from pathlib import Path
from typing import Any

import pytest
from ruamel.yaml import YAML

from holdfast.common.errors import KnownError
from holdfast.config.load import load
from holdfast.config.sources.project_folder import ProjectFolder
from holdfast.config.validation.references import find_reference_problems
from holdfast.core.design.design import make_design
from holdfast.features.init.compose.files import find_compose_files
from holdfast.features.init.compose.translation import Translation, translate
from holdfast.features.init.compose.variables import Variables
from tests.support.cli import Desk
from tests.support.project import ROOT

DATA = ROOT / "tests/data/compose"
WEB = "web: {image: web, ports: ['80:3000'], "
DATABASE = "db: {image: 'postgres:16', environment: {POSTGRES_USER: me, POSTGRES_PASSWORD: me, POSTGRES_DB: me}}"
LOGIN, ADDRESS = "@@DB_USER@@:@@DB_PASSWORD@@", "@@DB_HOST@@:@@DB_PORT@@"


def translate_services(folder: Path, *services: str) -> Translation:
    (folder / "compose.yaml").write_text("services:\n" + "".join(f"  {service}\n" for service in services))
    return translate([folder / "compose.yaml"], ProjectFolder(folder), folder, "", {})


def run_init(desk: Desk, example: str, *options: str) -> tuple[dict[str, Any], str]:
    """Translate an example, check the result, and return its layers and all that was printed or written."""
    shutil.copytree(DATA / example, desk.folder / example)
    file = f"{example}/cluster.yaml"
    code, printed, said = desk.holdfast("init", "--compose", f"{example}/compose.yaml", "--file", file, *options)
    # The wiki's cache has no password, so the name of that variable is a guess.
    assert code == (7 if example == "wiki" else 0), printed + said
    assert desk.holdfast("check", "--file", file)[0] == 0
    text = Path(file).read_text()
    return YAML(typ="safe").load(text)["layers"], printed + said + text


def test_a_makers_file_becomes_a_cluster_file_without_its_passwords(desk: Desk) -> None:
    layers, output = run_init(desk, "wiki", "--domain", "wiki.example.org")
    assert layers["wiki"] == {
        "kind": "app",
        "image": "docker://example/wiki:1.10",
        "domains": ["wiki.example.org"],
        "port": 80,
        "health": "/ready",
        "single": True,
        "memory_limit": "1536m",
        "volumes": {"/srv/uploads": "shared", "/tmp": "temporary"},
        "settings": {"/etc/wiki/wiki.ini": "wiki.ini"},
        "before_release": "wiki migrate",
        "workers": {"jobs": {"command": "wiki work --queues 'mail, index'", "single": True}},
        "database": "database",
        "database_tls": False,
        "cache": "cache",
        "cache_tls": False,
        "environment": {
            "DATABASE_URL": f"postgresql+psycopg://{LOGIN}@{ADDRESS}/@@DB_NAME@@?connect_timeout=5",
            "DB_TYPE": "postgres",
            "QUEUE_HOST": "@@CACHE_HOST@@",
            "QUEUE_PASSWORD": "@@CACHE_PASSWORD@@",
            "SEARCH_URL": "http://@@SEARCH_HOST@@:@@SEARCH_PORT@@/indexes",
            "SEARCH_KEY": "@@SEARCH_KEY@@",
            "SITE_URL": "https://wiki.example.org/",
            "SMTP_PASSWORD": "@@SMTP_PASSWORD@@",
            "WEBHOOK": "@@WEBHOOK@@",
            "TITLE": "@@TITLE@@",
        },
        "secrets": ["SESSION_SECRET"],
    }
    search = layers["search"]
    assert (search["clients"], search["port"], search["health"]) == (["wiki"], 7700, "tcp")
    assert (search["image"], search["command"]) == ("registry.example.org/search:1.5", "--no-analytics")
    assert layers["database"]["extensions"] == ["vector"]
    assert "hunter" not in output
    assert "set them again after `lab up`" in output
    for command in ("SEARCH_KEY --app wiki", "MASTER_KEY --app search", "SMTP_PASSWORD --app wiki"):
        assert f"holdfast secret set {command}" in output
    for place in ("wiki.cap_add", "wiki.ports (22)", "limits.cpus", "/etc/localtime", "proxy:", "debugger.profiles"):
        assert place in output


def test_the_printed_commands_set_all_secrets_that_the_file_needs(desk: Desk) -> None:
    _, output = run_init(desk, "wiki")
    for command in sorted(set(re.findall(r"holdfast (secret set \w+ --app \w+)", output))):
        desk.monkeypatch.setattr("sys.stdin", StringIO("value"))
        assert desk.holdfast(*command.split(), "--file", "wiki/cluster.yaml")[0] == 0
    assert find_reference_problems(make_design(load(Path("wiki/cluster.yaml")))) == []


def test_a_template_of_coolify_is_placed_on_the_given_servers(desk: Desk) -> None:
    layers, _ = run_init(desk, "coolify", *(f"10.0.0.{number}" for number in range(1, 5)))
    assert layers["blog"]["environment"] == {
        "url": "https://app.example.org",
        "admin__password": "@@ADMIN__PASSWORD@@",
        "database__client": "mysql",
        **{f"database__{part}": f"@@DB_{part.upper()}@@" for part in ("host", "user", "password")},
        "database__database": "@@DB_NAME@@",
    }
    assert (layers["blog"]["port"], layers["blog"]["secrets"]) == (2368, ["ADMIN__PASSWORD"])
    assert layers["database"] == {"engine": "galera", "hosts": ["a", "b", "c"]}
    assert Path("coolify", layers["blog"]["settings"]["/etc/blog.conf"]).read_text() == "root $document_root;\n"


def test_applications_do_not_share_a_mariadb_layer(tmp_path):
    sites = (f"{name}: {{image: {name}, ports: ['80'], environment: {{DB_HOST: db}}}}" for name in ("blog", "wiki"))
    layers = translate_services(tmp_path, *sites, "db: {image: mariadb}").layers
    databases = {layers[name].get("database", "database") for name in ("blog", "wiki")}
    assert [layers[name]["engine"] for name in databases] == ["galera", "galera"]
    assert "mutual_trust" not in str(layers)


@pytest.mark.parametrize("existing", ["cluster.yaml", "settings/blog/etc/blog.conf"])
def test_no_file_is_overwritten(desk: Desk, existing: str) -> None:
    path = desk.folder / "new" / existing
    path.parent.mkdir(parents=True)
    path.write_text("mine")
    before = desk.files()
    code, _, said = desk.holdfast("init", "--compose", str(DATA / "coolify/compose.yaml"), "-f", "new/cluster.yaml")
    assert (code, desk.files()) == (1, before)
    assert "already exists" in said


def test_an_obstacle_is_an_exit_code_and_stays_in_the_file(desk: Desk) -> None:
    Path("compose.yaml").write_text(f"services:\n  {WEB}}}\n  events: {{image: mongo}}\n")
    assert desk.holdfast("init", "--compose", "compose.yaml", "-f", "new/cluster.yaml")[0] == 7
    assert "# - events: left out: Holdfast cannot replicate or back up mongo" in Path("new/cluster.yaml").read_text()


@pytest.mark.parametrize(
    ("text", "expanded"),
    [
        ("$A ${A} $$A $1", "a a $A $1"),
        ("${EMPTY:-x} ${EMPTY-x} ${NONE-x}", "x  x"),
        ("${A:+x} ${EMPTY:+x} ${EMPTY+x}", "x  x"),
        ("${NONE:-${EMPTY:-${A}}}b", "ab"),
        ("${NONE:?say it} ${JWT_SECRET:?say it}", " «JWT_SECRET»"),
    ],
)
def test_variables_are_interpolated(text: str, expanded: str) -> None:
    assert Variables({"A": "a", "EMPTY": ""}).interpolate(text, {}) == expanded


@pytest.mark.parametrize(
    "setting",
    [
        "PROXY_PASS=http://backend:8080",
        "NGINX_PROXY_PASS=backend:8080",
        "FASTCGI_PASS=php",
        "CACHE_BYPASS=cookie_session",
        "COMPASS=north",
        "THEME_BASALT=dark",
        "TOKENIZER_MODEL=makers/small-model-v2",
        "SECRETARY_ADDRESS=office@example.org",
        "TOKEN_ISSUER=accounts.example.org",
    ],
)
def test_a_name_that_only_resembles_a_secret_keeps_its_value(tmp_path: Path, setting: str) -> None:
    name, value = setting.split("=")
    web = translate_services(tmp_path, f"{WEB}environment: ['{setting}']}}").layers["web"]
    assert (web["environment"], web.get("secrets", [])) == ({name: value}, [])
    assert Variables({}).interpolate(f"${{{name}}}", {}) == ""


@pytest.mark.parametrize("name", ["DBPASS", "DB_PASS", "PROXY_PASS", "BYPASS_TOKEN", "LOBBYPASSWORD", "AUTH_SALT"])
def test_a_secret_is_hidden_under_any_of_its_names(name: str) -> None:
    assert Variables({}).hide(name, "hunter:two") == f"«{name}»"


def read_env_text(folder: Path, text: str) -> dict[str, str]:
    (folder / ".env").write_text(text)
    return Variables({"A": "a"}).read_env_file(folder / ".env")


@pytest.mark.parametrize(
    ("line", "value"),
    [
        (r'X="5\$each"', "5$each"),
        (r'X="C:\\new\\$A"', r"C:\new\a"),
        (r'X="1\t2\r\n\"\d\0101"', '1\t2\r\n"\\dA'),
        (r"X='it\'s $A\n' # remark", r"it's $A\n"),
        ("export X = 'one\nY=two'", "one\nY=two"),
        ("X=#fff", "#fff"),
        ("X: $A\\n#b # remark\r", "a\\n#b"),
        ("X=", ""),
    ],
)
def test_an_env_file_is_read_as_compose_reads_it(tmp_path: Path, line: str, value: str) -> None:
    assert read_env_text(tmp_path, f"# it's a remark\n\n{line}\nUNSET\nA") == {"X": value, "A": "a"}


def test_any_text_survives_its_escapes(tmp_path: Path) -> None:
    chance = random.Random(1)
    values = {f"X{number}": "".join(chance.choices("\\\"'$#{}= \nnA0", k=8)) for number in range(300)}
    lines = (name + '="' + re.sub(r'([\\"$])', r"\\\1", value) + '"' for name, value in values.items())
    assert read_env_text(tmp_path, "\n".join(lines)) == values


@pytest.mark.parametrize("line", ['X="hunter', "X='hunter", "my hunter=1"])
def test_a_broken_env_file_is_refused_with_its_line(tmp_path: Path, line: str) -> None:
    with pytest.raises(KnownError, match=r"\.env:3: ") as refusal:
        read_env_text(tmp_path, f"B=1\n\n{line}\nC=2\n")
    assert "hunter" not in str(refusal.value)


@pytest.mark.parametrize(
    ("value", "translated"),
    [
        ("db:5432", ADDRESS),
        ("postgres://me:me@db:5432/me", f"postgres://{LOGIN}@{ADDRESS}/@@DB_NAME@@"),
        ("jdbc:postgresql://db/me?user=me", f"jdbc:postgresql://{ADDRESS}/@@DB_NAME@@?user=@@DB_USER@@"),
        ("me:me@tcp(db:3306)/me?parseTime=true", f"{LOGIN}@tcp({ADDRESS})/@@DB_NAME@@?parseTime=true"),
        ("host=db dbname=me", "host=@@DB_HOST@@ port=@@DB_PORT@@ dbname=@@DB_NAME@@"),
        ("Server=db;Port=1;Password=me", "Server=@@DB_HOST@@;Port=@@DB_PORT@@;Password=@@DB_PASSWORD@@"),
        ("https://db.example.org/db", "https://db.example.org/db"),
        ("db", "db"),
    ],
)
def test_connection_strings_refer_to_the_layer(tmp_path: Path, value: str, translated: str) -> None:
    translation = translate_services(tmp_path, f"{WEB}environment: {{STORE: '{value}'}}}}", DATABASE)
    assert translation.layers["web"]["environment"]["STORE"] == translated


def test_a_password_file_gets_the_layers_password(tmp_path: Path) -> None:
    translation = translate_services(tmp_path, f"{WEB}environment: [DB_HOST=db, DB_PASS_FILE=/run/pass]}}", DATABASE)
    assert translation.files[translation.layers["web"]["settings"]["/run/pass"]] == "@@DB_PASSWORD@@"


def test_a_service_with_the_same_image_and_routes_is_a_worker(tmp_path: Path) -> None:
    shared_keys = "image: web, environment: [SERVICE_URL_WEB_81]"
    runner = "runner: {image: runner, environment: [BROKER=http://jobs:82]}"
    translation = translate_services(
        tmp_path, f"jobs: {{{shared_keys}, command: work}}", f"web: {{{shared_keys}}}", runner
    )
    assert list(translation.layers) == ["web"]
    assert translation.layers["web"]["workers"]["jobs"]["command"] == "work"
    assert list(translation.report.obstacles.values()) == [["runner"]]


def test_a_script_goes_into_a_file_with_references(tmp_path: Path) -> None:
    script = "login ${PASSWORD:-hunter}\\nserve $$PORT"
    translation = translate_services(tmp_path, f'{WEB}command: [sh, -c, "{script}"]}}')
    web = translation.layers["web"]
    assert (web["command"], web["secrets"]) == ("sh -c '. /opt/compose/web.sh'", ["PASSWORD"])
    assert translation.files[web["settings"]["/opt/compose/web.sh"]] == "login @@PASSWORD@@\nserve $PORT"


def test_extends_and_overrides_are_merged(tmp_path: Path) -> None:
    (tmp_path / "base.yaml").write_text("services: {base: {image: web, command: one, environment: [A=1, B=1, C=1]}}")
    (tmp_path / "more.yaml").write_text("services: {web: {command: [two], environment: {C: 3.10}, ports: [81]}}")
    translate_services(tmp_path, "web: {extends: {file: base.yaml, service: base}, environment: {B: 2}}")
    web = translate(
        [tmp_path / "compose.yaml", tmp_path / "more.yaml"], ProjectFolder(tmp_path), tmp_path, "", {}
    ).layers["web"]
    assert (web["command"], web["port"], web["environment"]) == ("two", 81, {"A": "1", "B": "2", "C": "3.10"})


@pytest.mark.parametrize(
    ("services", "place", "reason"),
    [
        ((f"{WEB}volumes: ['/var/run/docker.sock:/sock']}}",), "web.volumes (/sock)", "no Docker socket"),
        (
            (f"{WEB}volumes: [{{target: /a.ini, content: 'host=db'}}], environment: [DB_HOST=db]}}", DATABASE),
            "web.volumes (/a.ini)",
            "host name db does not exist",
        ),
        ((f"{WEB}env_file: none.env}}",), "web.env_file", "does not exist"),
        ((f"{WEB}command: serve --password=hunter}}",), "web.command", "contains a password"),
        ((f"{WEB}command: 'wait db:5432'}}", DATABASE), "web.command", "host name db does not exist"),
        ((f"{WEB}depends_on: [db]}}", DATABASE), "web", "no variable names db"),
        ((f"{WEB}build: ., environment: [DB_HOST=db]}}", DATABASE), "web.environment.DB_USER", "its name is a guess"),
        ((f"{WEB}}}", "db: {image: 'example/postgres:17-vectorchord1'}"), "db.image", "lacks"),
        ((f"{WEB}depends_on: [helper]}}", "helper: {image: helper}"), "helper", "names no port"),
        (
            (f"{WEB}depends_on: [db]}}", "api: {image: api, ports: [81], depends_on: [db]}", DATABASE),
            "db",
            "each get a database of their own",
        ),
        (
            (f"{WEB}volumes: ['data:/a']}}", "api: {image: api, ports: [81], volumes: ['data:/b']}"),
            "api.volumes (/b)",
            "belongs to one application",
        ),
    ],
)
def test_what_cannot_work_gets_a_reason(tmp_path: Path, services: tuple[str, ...], place: str, reason: str) -> None:
    translation = translate_services(tmp_path, *services)
    assert any(reason in text and place in places for text, places in translation.report.obstacles.items())
    assert "hunter" not in repr(translation)


@pytest.mark.parametrize("service", ["web: {environment: {A: [hunter}", "web: hunter", "web: {extends: web}"])
def test_a_broken_file_is_refused_without_quoting_it(tmp_path: Path, service: str) -> None:
    with pytest.raises(KnownError, match=r"compose\.yaml") as refusal:
        translate_services(tmp_path, service)
    assert "hunter" not in str(refusal.value)


@pytest.mark.slow
@pytest.mark.parametrize("variable", ["DB_TYPE: sqlite3", "STORE: /data/app.db"])
def test_a_service_with_sqlite_gets_one_host_and_passes_check(desk: Desk, variable: str) -> None:
    service = f"{WEB}volumes: ['data:/data'], environment: {{{variable}}}}}"
    (desk.folder / "compose.yaml").write_text(f"services:\n  {service}\nvolumes: {{data: {{}}}}\n")
    assert desk.holdfast("init", "--compose", "compose.yaml", "--file", "new.yaml")[0] == 0
    assert desk.holdfast("check", "--file", "new.yaml")[0] == 0
    web = YAML(typ="safe").load(desk.folder / "new.yaml")["layers"]["web"]
    assert (web["hosts"], web["volumes"]) == (["a"], {"/data": "local"})


@pytest.mark.parametrize(
    ("variables", "secrets"),
    [
        ("SIGNING_KEY: changeme, ADMIN_PASSWORD: changeme", ["SIGNING_KEY", "ADMIN_PASSWORD"]),
        ("SIGNING_KEY: $A_KEY, ADMIN_PASSWORD: $B_KEY", ["SIGNING_KEY", "ADMIN_PASSWORD"]),
        ("SIGNING_KEY: $A_KEY, CHECKING_KEY: $A_KEY", ["SIGNING_KEY"]),
        ("DB_HOST: db, DB_PASSWORD: me, ADMIN_PASSWORD: me", ["ADMIN_PASSWORD"]),
    ],
)
def test_secrets_are_the_same_only_if_they_come_from_one_variable(tmp_path, variables, secrets):
    (tmp_path / ".env").write_text("A_KEY=changeme\nB_KEY=changeme")
    web = translate_services(tmp_path, f"{WEB}environment: {{{variables}}}}}", DATABASE).layers["web"]
    assert web["secrets"] == secrets


def test_a_build_keeps_its_stage_and_arguments_but_no_secret(tmp_path):
    (tmp_path / "Dockerfile").write_text("FROM a AS live\nFROM live AS dev")
    translation = translate_services(tmp_path, f"{WEB}build: {{target: live, args: [A=1, NPM_TOKEN=hunter]}}}}")
    web = translation.layers["web"]
    assert (web["build_target"], web["build_args"]) == ("live", {"A": "1"})
    assert list(translation.report.obstacles.values()) == [["web.build.args.NPM_TOKEN"]]


@pytest.mark.parametrize(
    "keys", ["build: {dockerfile: Dockerfile.dev}", "build: ., volumes: ['.:/app']", "build: ., command: npm run dev"]
)
def test_a_file_for_development_is_translated_only_on_request_and_is_an_obstacle(desk, keys):
    files = {"Dockerfile": "FROM a\nEXPOSE 80", "Dockerfile.dev": "FROM a"}
    for name, text in (files | {"compose.yaml": f"services:\n  {WEB}{keys}}}"}).items():
        Path(name).write_text(text)
    assert "compose.yaml is not used" in "".join(desk.holdfast("init", "-f", "one.yaml")[1:])
    code, printed, _ = desk.holdfast("init", "--kind", "compose", "-f", "two.yaml")
    assert (code, "use a Compose file for production" in printed) == (7, True)


def test_a_file_for_production_replaces_the_override(tmp_path):
    for name in ("compose.yaml", "compose.override.yaml", "compose.prod.yaml"):
        (tmp_path / name).write_text("services: {web: {restart: always}}")
    assert [file.name for file in find_compose_files(tmp_path)] == ["compose.yaml", "compose.prod.yaml"]
