"""What `init` connects a project to: it guesses, asks, and never ends well with a doubt."""

import json
import shutil
from pathlib import Path

import pytest

from holdfast.common.errors import Exit, UsageError
from holdfast.config.load import load
from holdfast.config.sources.tree import is_excluded
from holdfast.config.validation.refusals import refuse_unsafe_applications
from holdfast.core.design.design import make_design
from holdfast.features.init.project.folder import IMAGE_FILE, read_project
from tests.support.cli import Desk, Keyboard
from tests.support.init_projects import (
    DJANGO,
    FILE,
    NODE_WITH_DATABASE,
    SERVER,
    list_doubts,
    make_plan,
    read_layers,
    write_files,
)
from tests.support.project import DATA

IMAGE = {"Dockerfile": "FROM a\nWORKDIR /srv\nCOPY . .\nEXPOSE 3000\nCMD serve\n"}
HEROKU = {
    "Procfile": "release: flask db upgrade\nweb: gunicorn -b 0.0.0.0:$PORT diary:app\n"
    "worker: rq worker -u $REDIS_URL\n# off: serve\nclock: python clock.py\r\n",
    "requirements.txt": "flask\nflask-sqlalchemy\ngunicorn\npsycopg2-binary\nrq\n",
    ".python-version": "3.12\n",
    "diary.py": "app = Flask(__name__)\nurl = os.environ['DATABASE_URL']\n",
}


@pytest.fixture
def desk(tmp_path, monkeypatch, capsys):
    return Desk(tmp_path, monkeypatch, capsys)


def init(desk, files, *words):
    write_files(desk.folder, files)
    code, printed, said = desk.holdfast("init", *words)
    return code, " ".join((printed + said).split())


def node(*dependencies):
    package = {"scripts": {"start": "node a.js"}, "dependencies": dict.fromkeys(dependencies, "1")}
    return {"package.json": json.dumps(package), "a.js": SERVER}


@pytest.mark.parametrize(
    ("files", "guess", "is_doubtful"),
    [
        (IMAGE, "none", True),
        (IMAGE | {".env.example": "DATABASE_URL=postgres://a:b@localhost/a"}, "postgres", False),
        (IMAGE | {"mix.exs": "{:postgrex, '1'}"}, "postgres", False),
        (IMAGE | {"Gemfile": "gem 'sinatra'\n# gem 'pg'"}, "none", False),
        (IMAGE | {"go.mod": "github.com/lib/pq v1 // indirect\ngithub.com/go-sql-driver/mysql v1"}, "mariadb", False),
        (IMAGE | {"package.json": "{}", "packages/db/package.json": node("pg")["package.json"]}, "postgres", False),
        (node("pg", "mysql2"), "postgres", True),
        (node("pg", "mysql2") | {"compose.yaml": "services: {db: {image: 'mariadb:11'}}"}, "mariadb", False),
        (node("pg", "better-sqlite3"), "postgres", True),
        (node("better-sqlite3"), "sqlite", False),
        (node("typeorm"), "postgres", True),
        (node("@prisma/client") | {"prisma/schema.prisma": 'datasource db {\n provider = "mysql"'}, "mariadb", False),
    ],
)
def test_a_database_is_certain_only_if_the_signs_agree(tmp_path, files, guess, is_doubtful):
    plan = make_plan(tmp_path, files)
    assert (plan.questions["database"].guess, "database" in list_doubts(plan)) == (guess, is_doubtful)


@pytest.mark.parametrize(
    ("examples", "environment"),
    [
        ("MY_DB_URL=a\nMY_DB_PASS=b", {"MY_DB_URL": "@@DATABASE_URL@@", "MY_DB_PASS": "@@DB_PASSWORD@@"}),
        ("DB_URL=\nGEOIP_DB_URL=\nTEST_DB_URL=\nMYSQL_HOST=a", {"DB_URL": "@@DATABASE_URL@@"}),
        ("DB_URL=jdbc:postgresql://a/b", {"DB_URL": "jdbc:postgresql://@@DB_HOST@@:@@DB_PORT@@/@@DB_NAME@@"}),
    ],
)
def test_only_the_variables_of_the_chosen_database_lead_to_it(tmp_path, examples, environment):
    plan = make_plan(tmp_path, IMAGE | {".env.example": examples}, database="postgres")
    assert (plan.environment, plan.obstacles) == (environment, [])


def test_a_driver_without_settings_gets_its_own_variables(tmp_path):
    plan = make_plan(
        tmp_path, node("pg") | {"a.js": "new Pool(); migrate(); app.listen(process.env.PORT)", ".nvmrc": "24"}
    )
    assert (plan.environment["PGDATABASE"], plan.obstacles, list_doubts(plan)) == ("@@DB_NAME@@", [], [])


def test_own_keys_are_generated_and_other_peoples_are_asked_for(tmp_path):
    examples = "CSRF_SECRET=a\nSTRIPE_SECRET_KEY=sk\nFORUM_ID=\nFORUM_SECRET=\nTITLE='A b'\nFROM=me@example.org"
    plan = make_plan(tmp_path, IMAGE | {".env.example": examples})
    assert (plan.secrets, plan.environment) == (["CSRF_SECRET"], {})
    assert plan.questions["env"].doubt.endswith(" for FORUM_SECRET, STRIPE_SECRET_KEY.")


@pytest.mark.parametrize(
    ("start", "is_added", "doubts"),
    [("exec gunicorn", True, []), ("uv run gunicorn", True, ["before-release"]), ("./manage.py migrate", False, [])],
)
def test_an_image_that_does_not_migrate_gets_its_frameworks_command(tmp_path, start, is_added, doubts):
    files = {"Dockerfile": f"{IMAGE['Dockerfile']}CMD bin/start.sh", "bin/start.sh": start, "manage.py": ""}
    plan = make_plan(tmp_path, files | {"requirements.txt": "django\npsycopg"})
    assert (bool(plan.app["before_release"]), list_doubts(plan)) == (is_added, doubts)


def test_an_images_own_password_is_replaced_and_other_lists_of_hosts_stay(tmp_path):
    files = {"Dockerfile": f"{IMAGE['Dockerfile']}ENV PASSWORD=admin", "a.js": "env.OUTGOING_ALLOWED_HOSTS"}
    plan = make_plan(tmp_path, files)
    assert (plan.secrets, plan.environment) == ([], {"PASSWORD": "@@PASSWORD@@"})


@pytest.mark.parametrize(
    ("files", "kept"),
    [
        (IMAGE, []),
        ({"Dockerfile": f"{IMAGE['Dockerfile']}RUN cp .env.sample .env"}, [".env.sample"]),
        ({"symfony.lock": "", "public/index.php": ""}, [".env", ".env.sample"]),
    ],
)
def test_only_env_files_without_passwords_are_deployed_and_only_if_needed(tmp_path, files, kept):
    names = (".env", ".env.sample", ".env.local", ".env.production", "api/.env")
    plan = make_plan(tmp_path, files | dict.fromkeys(names, ""))
    exclude = plan.list_layers(read_project(tmp_path))["app"]["exclude"]
    assert [name for name in names if not is_excluded(name, exclude)] == kept


def test_a_program_that_could_fall_back_to_sqlite_gets_its_url(tmp_path):
    files = node("pg", "sqlite3") | {"b.js": "log('using NOTES_DATABASE_URL')"}
    plan = make_plan(tmp_path, files, database="postgres")
    assert (plan.environment["NOTES_DATABASE_URL"], list_doubts(plan)) == ("@@DATABASE_URL@@", [])


def test_php_that_writes_to_an_unknown_folder_is_a_doubt(tmp_path):
    assert list_doubts(make_plan(tmp_path, {"index.php": "<?php file_put_contents($path, 1);"})) == ["uploads"]


def test_uploads_without_a_known_folder_are_a_doubt(tmp_path):
    assert list_doubts(make_plan(tmp_path, node("pg", "multer"))) == ["uploads"]
    plan = make_plan(tmp_path, IMAGE, uploads="public/uploads,/var/media")
    assert plan.app["volumes"] == {"/srv/public/uploads": "shared", "/var/media": "shared"}


@pytest.mark.parametrize(
    "files",
    [
        {"b.js": "query('SELECT pg_advisory_lock(1)')"},
        {"b.js": "query(`LISTEN ${channel}`)"},
        {"b.js": 'query("SET statement_timeout = 5")'},
        {"report.sql": "create temporary table a ()"},
        {"migrations/1.js": ""},
        {"lock.lua": ""},
        node("pg", "pg-boss"),
    ],
)
def test_pooling_is_neither_offered_nor_accepted_with_session_state(tmp_path, files):
    assert "pooling" not in make_plan(tmp_path, node("pg") | files).questions
    with pytest.raises(UsageError, match="may need a session"):
        make_plan(tmp_path, {}, pooling="yes")


@pytest.mark.parametrize(
    "files",
    [
        {"go.mod": "module a\nrequire github.com/lib/pq v1.10.9", "main.go": "package main"},
        {"go.mod": "module a\nrequire github.com/jackc/pgx/v4 v4.18.1", "main.go": "package main"},
        {"requirements.txt": "flask\npg8000", "app.py": "app = Flask(__name__)"},
        node("postgres"),
        node("pg") | {"Dockerfile": "FROM php:8.3-apache\nCOPY . .\nEXPOSE 80\n", "index.php": "<?php"},
    ],
)
def test_pooling_is_neither_offered_nor_accepted_with_an_untried_driver(tmp_path, files):
    assert "pooling" not in make_plan(tmp_path, files).questions
    with pytest.raises(UsageError, match="needs a driver that was tried"):
        make_plan(tmp_path, {}, pooling="yes")


@pytest.mark.slow
@pytest.mark.parametrize(
    "files",
    [DJANGO, DJANGO | {".python-version": "3.12"}, node("pg"), {"index.php": "<?php new PDO('pgsql:host=a');"}],
)
def test_check_accepts_the_pooling_that_init_has_written(desk, files):
    init(desk, files, "--pooling", "yes")
    assert read_layers()["app"]["database_pooling"]
    refuse_unsafe_applications(FILE, make_design(load(FILE)))


def test_pooling_is_offered_but_is_no_default(tmp_path):
    plan = make_plan(tmp_path, node("pg") | {"b.js": "query('UPDATE a SET b = 1'); app.listen(port)"})
    assert ("pooling" in plan.questions, "database_pooling" in plan.app) == (True, False)
    assert make_plan(tmp_path, {}, pooling="yes").app["database_pooling"]


def test_django_checks_its_kept_connections(tmp_path):
    assert '"CONN_HEALTH_CHECKS": True' in make_plan(tmp_path, DJANGO).new_files["holdfast_settings.py"]


@pytest.mark.slow
def test_a_doubt_names_the_option_that_settles_it(desk):
    code, output = init(desk, node("pg", "mysql2"))
    assert (code, "--database postgres|mariadb|sqlite|none" in output) == (Exit.UNFIT, True)
    assert (init(desk, {}, "--database", "mariadb")[0], read_layers()["database"]) == (Exit.OK, {"engine": "galera"})


@pytest.mark.slow
def test_a_terminal_is_asked_and_enter_takes_the_guess(desk):
    desk.monkeypatch.setattr("sys.stdin", Keyboard("\noracle\n\n\nuploads\n\n"))
    code, output = init(desk, node("pg", "mysql2"))
    assert (code, "[postgres]" in output, "choose postgres or mariadb" in output) == (Exit.OK, True, True)
    assert (read_layers()["app"]["writable"], read_layers()["database"]) == (["uploads"], {})


@pytest.mark.slow
def test_sqlite_gets_one_server_and_a_backup(desk):
    assert init(desk, node("better-sqlite3"), "--uploads", "data", "--env", "DATABASE_URL=data/a.db")[0] == Exit.OK
    layers = read_layers()
    assert (layers["app"]["hosts"], layers["app"]["local"], "backup" in layers) == (["a"], ["data"], True)
    assert desk.holdfast("check")[0] == Exit.OK


@pytest.mark.slow
def test_a_new_answer_renews_the_files_that_nobody_has_edited(desk):
    init(desk, DJANGO | {".python-version": "3.12"})
    Path(IMAGE_FILE).write_text("FROM mine")
    assert init(desk, {}, "--database", "mariadb", "--public-uploads", "none")[0] == Exit.OK
    assert ("backends.mysql" in Path("holdfast_settings.py").read_text(), Path(IMAGE_FILE).read_text()) == (
        True,
        "FROM mine",
    )


@pytest.mark.parametrize(
    "options",
    [
        "--uploads ../a",
        "--uploads /etc",
        "--port x",
        "--cache yes",
        "--dockerfile none",
        "--static .. ",
        "--env 1",
        "--env TOKEN=abcd",
    ],
)
def test_a_wrong_answer_writes_nothing(desk, options):
    assert (init(desk, NODE_WITH_DATABASE, *options.split())[0], FILE.exists()) == (Exit.USAGE, False)


@pytest.mark.parametrize("files", [{"lib/site.ex": ""}, {"main.rs": ""}, {"requirements.txt": "tornado", "a.py": ""}])
def test_a_project_that_does_not_say_how_it_runs_gets_no_sample(desk, files):
    code, output = init(desk, files)
    assert (code, len(desk.files())) == (Exit.UNFIT, len(files))
    assert "--command" in output or "Add a Dockerfile" in output


@pytest.mark.slow
def test_the_planner_writes_no_sample_into_a_project(desk):
    code, output = init(desk, {"main.rs": ""}, "-a", "software=django")
    assert (code, FILE.exists(), Path("app").exists()) == (Exit.UNFIT, True, False)
    assert "set `source`" in output


@pytest.mark.slow
@pytest.mark.parametrize("servers", [(), ("10.0.0.2", "10.0.0.3", "10.0.0.4")])
def test_a_lab_is_started_before_its_secrets_are_set(desk, servers):
    _, output = init(desk, node("express"), *servers, "--env", "PAY_KEY")
    before_the_secret, found, _ = output.partition("holdfast secret set PAY_KEY")
    assert found
    assert ("lab up before you set a secret" in before_the_secret) == (not servers)


@pytest.mark.slow
def test_an_image_gets_the_database_of_its_example_and_its_volume(desk):
    dockerfile = "FROM ruby:3.4\nARG HOME=/srv/desk\nWORKDIR ${HOME}\nCOPY . .\nVOLUME ${HOME}/storage\nEXPOSE 3000"
    examples = "DATABASE_URL=postgres://desk:hunter2@localhost/desk\nSMTP_PASSWORD=\n"
    options = ("--command", "serve", "--before-release", "none", "--env", "SMTP_PASSWORD")
    code, output = init(desk, {"Dockerfile": dockerfile, ".env.example": examples}, *options)
    assert (code, "secret set SMTP_PASSWORD" in output, "hunter2" in FILE.read_text()) == (Exit.OK, True, False)
    layers = read_layers()
    assert (layers["app"]["volumes"], layers.keys() >= {"database", "backup"}) == (
        {"/srv/desk/storage": "shared"},
        True,
    )


@pytest.mark.slow
@pytest.mark.parametrize(
    "files",
    [
        {"index.html": "", "package.json": '{"scripts": {"build": "vite build"}, "devDependencies": {"vite": "7"}}'},
        node("pg") | {".nvmrc": "24", "pnpm-lock.yaml": ""},
        {"Gemfile": "gem 'rails'\ngem 'pg'", "config.ru": "", "db/schema.rb": "", "app/assets/a.css": ""},
        {"go.mod": "module a", "main.go": 'package main\nos.Getenv("PORT")'},
        {"pom.xml": "org.springframework.boot spring-boot-starter-data-jpa org.postgresql flyway-core"},
    ],
)
def test_each_language_gets_a_sound_file(desk, files):
    code, output = init(desk, files)
    assert (code, desk.holdfast("check")[0]) == (Exit.OK, Exit.OK), output


@pytest.mark.slow
def test_a_procfile_gives_the_commands(desk):
    assert (init(desk, HEROKU)[0], desk.holdfast("check")[0]) == (Exit.OK, Exit.OK)
    app = read_layers()["app"]
    assert (app["command"], app["before_release"]) == ("gunicorn -b 0.0.0.0:$PORT diary:app", "flask db upgrade")
    assert app["workers"] == {
        "worker": {"command": "rq worker -u $REDIS_URL"},
        "clock": {"command": "python clock.py", "single": True},
    }
    assert {app["environment"][name] for name in ("REDIS_URL", "RQ_REDIS_URL")} == {"@@CACHE_URL@@"}
    assert "database_scheme" not in app


@pytest.mark.slow
def test_herokus_variables_are_imported_without_those_of_its_stores(desk, tmp_path_factory):
    shutil.copytree(DATA / "heroku", desk.folder, dirs_exist_ok=True)
    variables = tmp_path_factory.mktemp("saved") / "heroku.env"
    variables.write_text("TITLE='My diary'\nDATABASE_URL=postgres://a:b@c/d\nREDIS_URL=rediss://:a@b\n")
    assert "seems to require TITLE." in init(desk, {})[1]
    assert desk.holdfast("secret", "import", str(variables))[0] == Exit.OK
    assert load(FILE).secret_variables["app"] == ("TITLE",)
    assert (desk.holdfast("check")[0], read_layers()["app"]["database_scheme"]) == (Exit.OK, "postgres")


def test_settings_for_heroku_get_its_form_of_the_url(tmp_path):
    plan = make_plan(tmp_path, DJANGO | {"Procfile": "web: gunicorn shop.wsgi"})
    assert (plan.app["database_scheme"], plan.app["command"]) == ("postgres", "gunicorn shop.wsgi")
