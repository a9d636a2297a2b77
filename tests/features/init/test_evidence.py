"""`init` ends well only if the project's files show that nothing is missing, and otherwise names what is unproven."""

import json
import shutil
import time

import pytest

from holdfast.common.errors import Exit
from holdfast.config.sources.tree import is_excluded
from holdfast.features.init.project.folder import IMAGE_FILE, read_project
from holdfast.features.init.project.variables import Need, find_needs
from tests.support.cli import Desk, Keyboard
from tests.support.init_projects import (
    DJANGO,
    FILE,
    NODE,
    NODE_WITH_DATABASE,
    list_doubts,
    make_plan,
    read_layers,
    write_files,
)
from tests.support.project import DATA, ROOT

DOCKERFILE = "FROM a\nWORKDIR /srv\nCOPY . .\nEXPOSE 3000\nCMD serve\n"
IMAGE = {"Dockerfile": DOCKERFILE, "Cargo.toml": "axum"}
FLASK = {"requirements.txt": "flask", "app.py": "app = Flask(__name__)"}
CONNECTS = NODE | {"app.js": "connect(process.env.DATABASE_URL); app.listen(process.env.PORT)"}
TABLE = "query('CREATE TABLE IF NOT EXISTS a ()')"
OPTIONAL, FEATURE, UNPROVEN, REQUIRED = Need


@pytest.fixture
def desk(tmp_path, monkeypatch, capsys):
    return Desk(tmp_path, monkeypatch, capsys)


@pytest.mark.parametrize(
    ("file", "code", "need"),
    [
        ("a.py", "a = os.environ['PAY_URL']\nif __name__:", REQUIRED),
        ("a.py", "config('PAY_URL', cast=str)", REQUIRED),
        ("local/a.py", "get_env('PAY_URL', mandatory=True)", REQUIRED),
        ("a.js", "if (!process.env.PAY_URL) {\n  throw new Error()", REQUIRED),
        ("a.ts", "  PAY_URL: z.string().url(),", REQUIRED),
        ("a.go", 'Pay string `env:"PAY_URL,required"`', REQUIRED),
        ("a.go", 'a := os.Getenv("PAY_URL")\nif a == "" {\n  log.Fatal()', REQUIRED),
        ("a.rb", 'ENV.fetch("PAY_URL")', REQUIRED),
        ("a.rs", 'env::var("PAY_URL").expect("")', REQUIRED),
        ("resources/application.properties", "pay=${PAY_URL}", REQUIRED),
        ("a.js", "pay(process.env.PAY_URL)", UNPROVEN),
        ("a.js", "const { PAY_URL } = process.env", UNPROVEN),
        ("a.py", "os.getenv('PAY_URL', 'http://localhost:9')", UNPROVEN),
        ("a.py", "os.getenv('PAY_URL')\n@require_setting('PAY_URL')", UNPROVEN),
        ("a.go", 'const EnvPay = "PAY_URL"', UNPROVEN),
        (".env.example", "PAY_URL=https://pay.test", UNPROVEN),
        ("a.py", "os.getenv(\n    'PAY_URL',\n    'https://pay.test')", OPTIONAL),
        ("a.py", "if 'PAY_URL' in os.environ:\n    pay(os.environ['PAY_URL'])", OPTIONAL),
        ("a.js", "process.env.PAY_URL ?? ''", OPTIONAL),
        ("a.ts", "  PAY_URL: z.string()\n    .optional(),", OPTIONAL),
        ("a.js", "  PAY_URL: Joi.string().uri(),", OPTIONAL),
        ("a.js", "  PAY_URL: Joi.string()\n    .required(),", REQUIRED),
        ("a.rb", 'ENV.fetch("PAY_URL") { nil }', OPTIONAL),
        ("resources/application.properties", "pay=${PAY_URL:}", OPTIONAL),
        ("a.py", "app.config.get('PAY_URL')", None),
        ("scripts/move.py", "os.environ['PAY_URL']", None),
        ("settings/dev.py", "os.environ['PAY_URL']", None),
    ],
)
def test_the_way_a_variable_is_read_shows_the_need(tmp_path, file, code, need):
    write_files(tmp_path, {file: code})
    assert find_needs(read_project(tmp_path)).get("PAY_URL") is need


@pytest.mark.parametrize(
    ("files", "option", "words"),
    [
        ({"a.go": 'os.Getenv("SHARED_SECRET")'}, "env", "for SHARED_SECRET."),
        ({"a.py": "os.getenv('PANEL_PASSWORD', 'changeme')", ".env.example": "A_B=1"}, "env", "for PANEL_PASSWORD."),
        ({"a.py": "os.getenv('ADMIN_TOKEN')", ".env.example": "A_B=1"}, "env", "for ADMIN_TOKEN."),
        ({"requirements.txt": "huey"}, "worker", "jobs of huey"),
        ({"go.mod": "lib/pq", "shop.sql": "CREATE TABLE a ()"}, "before-release", "app db` can run shop.sql"),
        ({"a.py": "os.getenv('COLOUR', 'red')", ".env": "COLOUR=blue"}, "env", "for COLOUR."),
        ({"a.py": "os.getenv('OWNER')", "README.md": "docker run -e OWNER=me"}, "env", "for OWNER."),
        ({"a.go": "viper.ReadInConfig()"}, "env", "read by a.go"),
        ({"a.py": "class Settings(BaseSettings):"}, "env", "read by a.py"),
        ({"A.java": '@Value("${jwt.secret}")'}, "env", "read by A.java"),
        ({"config/config.yaml": "site: http://localhost"}, "env", "config/config.yaml has"),
        ({"site.example.toml": "", "a.rs": 'read("site.toml")'}, "env", "from site.example.toml"),
        ({"a.py": "import sqlite3\nos.getenv('DB_FILE', 'a.db')"}, "env", "for DB_FILE."),
        ({"a.py": "import sqlite3"}, "uploads", "SQLite"),
        ({"a.go": "os.WriteFile(name)"}, "uploads", "by a.go"),
        ({"go.mod": "github.com/lib/pq"}, "before-release", "tables"),
        ({"go.mod": "lib/pq", "a.go": 'case "migrate": Migrate(db)'}, "before-release", "tables"),
        ({"Dockerfile": "FROM a\nCOPY . .\nEXPOSE 80"}, "command", "no server"),
        ({"Dockerfile": "FROM a\nCOPY . .\nCMD a", "vite.config.js": "env.PORT"}, "port", "PORT"),
    ],
)
def test_what_is_unproven_is_named_and_an_answer_settles_it(tmp_path, files, option, words):
    assert list_doubts(make_plan(tmp_path, IMAGE)) == []
    assert words in make_plan(tmp_path, files).questions[option].doubt
    assert option not in list_doubts(make_plan(tmp_path, {}, **{option: "81" if option == "port" else "none"}))


def test_a_plain_value_of_a_sample_is_only_a_guess(tmp_path):
    files = {".env.example": "TITLE=Sample\nLIFETIME=15m", "a.py": "env('TITLE'); getenv('LIFETIME')"}
    plan = make_plan(tmp_path, DJANGO | files)
    assert (plan.environment["TITLE"], "LIFETIME" in plan.environment) == ("@@TITLE@@", False)
    assert plan.questions["env"].doubt == "It seems to require TITLE. It has no default for production for LIFETIME."
    assert plan.questions["env"].guess == "TITLE LIFETIME=15m"


@pytest.mark.parametrize(
    ("files", "name"),
    [
        ({"a.py": "getenv('SMTP_HOST')", ".env.example": "SMTP_HOST=localhost"}, "SMTP_HOST"),
        ({"a.py": "getenv('CHAT_TOKEN')", ".env.example": "COLOUR=red"}, "CHAT_TOKEN"),
        ({"a.py": "\n".join(f"getenv('CHAT{number}_TOKEN')" for number in range(12))}, "CHAT7_TOKEN"),
    ],
)
def test_a_variable_that_the_site_runs_without_is_listed_but_is_no_doubt(tmp_path, files, name):
    plan = make_plan(tmp_path, IMAGE | files)
    assert (list_doubts(plan), name in " ".join(plan.to_do)) == ([], True)


def test_a_debug_mode_that_is_on_by_default_is_switched_off(tmp_path):
    plan = make_plan(tmp_path, IMAGE | {"settings.py": "envbool('DEBUG', 'True')"})
    assert (plan.environment, list_doubts(plan)) == ({"DEBUG": "False"}, [])


def test_app_json_says_which_keys_to_generate_and_gives_plain_values(tmp_path):
    entries = {"VAULT_KEY": {"generator": "secret"}, "LOCALE": {"value": "en"}, "PAY_TOKEN": {"value": "abcd"}}
    plan = make_plan(tmp_path, IMAGE | {"app.json": json.dumps({"env": entries})})
    assert (plan.secrets, plan.environment) == (["VAULT_KEY"], {"LOCALE": "en"})
    assert "for PAY_TOKEN." in plan.questions["env"].doubt


@pytest.mark.parametrize(
    ("files", "names"),
    [
        ({".env.example": "POOLED=postgres://a/b\nTEST_STORE=postgres://a/c"}, ["POOLED"]),
        ({"a.py": "getenv('STORE', 'sqlite:///a.db')"}, ["STORE"]),
        ({".env.example": "DATABASE_URL=postgres://a/b\nREPORTS=postgres://c/d"}, []),
    ],
)
def test_a_samples_url_shows_the_databases_variable(tmp_path, files, names):
    plan = make_plan(tmp_path, IMAGE | files, database="postgres")
    assert (plan.environment, plan.obstacles) == (dict.fromkeys(names, "@@DATABASE_URL@@"), [])


def test_a_constant_is_not_taken_for_the_databases_variable(tmp_path):
    plan = make_plan(tmp_path, IMAGE | {"a.py": "DATABASE_URL = 'postgresql://localhost/a'"}, database="postgres")
    assert "No known variable" in plan.obstacles[0]


def test_scripts_that_run_each_other_are_followed_to_the_migration(tmp_path):
    scripts = {"serve": "run-s check listen", "check": "node scripts/check.js"}
    files = {"package.json": json.dumps({"scripts": scripts, "dependencies": {"pg": "8"}}), "a.js": "env.DB_URL"}
    files |= {"Dockerfile": f"{DOCKERFILE}CMD pnpm serve", "scripts/check.js": "exec('prisma migrate deploy')"}
    assert list_doubts(make_plan(tmp_path, files)) == []


@pytest.mark.parametrize(
    ("gem", "answers", "command"),
    [("sidekiq", {}, "bundle exec sidekiq"), ("resque", {"worker": "bin/jobs"}, "bin/jobs")],
)
def test_a_queue_gets_its_worker_without_a_procfile(tmp_path, gem, answers, command):
    plan = make_plan(tmp_path, IMAGE | {"Gemfile": f"gem '{gem}'"}, **answers)
    assert (plan.app["workers"], "worker" in list_doubts(plan)) == ({"worker": {"command": command}}, False)


def test_an_answer_that_leaves_out_a_required_variable_settles_nothing(tmp_path):
    files = IMAGE | {"a.py": "os.environ['OWNER'], os.environ['TITLE']"}
    assert "require TITLE." in make_plan(tmp_path, files, env="OWNER=me").obstacles[0]
    plan = make_plan(tmp_path, {}, env="'OWNER=A B' none")
    assert (plan.environment, plan.obstacles) == ({"OWNER": "A B"}, [])


def test_an_answer_connects_the_database(tmp_path):
    assert "--env NAME=@@DATABASE_URL@@" in make_plan(tmp_path, IMAGE, database="postgres", env="none").obstacles[0]
    assert make_plan(tmp_path, {}, database="postgres", env="STORE=@@DATABASE_URL@@").obstacles == []


@pytest.mark.parametrize(("code", "word"), [("getenv('DB') == 'postgres'", "postgres"), ("getenv('DB_TYPE')", None)])
def test_the_word_for_the_database_comes_from_the_code_or_from_the_user(tmp_path, code, word):
    plan = make_plan(tmp_path, IMAGE | {"requirements.txt": "psycopg\npymysql", "a.py": code})
    assert (plan.environment.get("DB"), "DB_TYPE must be" in plan.questions["env"].doubt) == (word, not word)


@pytest.mark.parametrize(
    ("files", "command", "doubts"),
    [
        ({"db.js": TABLE, "b.js": "require('./db')"}, "", []),
        ({"migrate.js": TABLE}, "", ["before-release"]),
        ({"reset.js": TABLE}, "", ["before-release"]),
        ({}, "", ["before-release"]),
    ],
)
def test_code_that_creates_tables_counts_only_if_something_runs_it(tmp_path, files, command, doubts):
    plan = make_plan(tmp_path, CONNECTS | files)
    assert (plan.app["before_release"], list_doubts(plan)) == (command, doubts)


def test_an_image_that_runs_the_procfile_gets_no_workers(tmp_path):
    files = {"Dockerfile": f"{DOCKERFILE}CMD bin/boot", "bin/boot": "run('Procfile')", "Gemfile": "pg\nresque"}
    plan = make_plan(
        tmp_path, files | {"Procfile": "web: bin/up\njobs: resque", "bin/up": "db:prepare $DATABASE_URL"}
    )
    assert ("workers" in plan.app, plan.obstacles, list_doubts(plan)) == (False, [], [])


@pytest.mark.parametrize(
    ("files", "key", "value"),
    [
        ({"Dockerfile": "FROM a AS amd64\nCOPY . .\nFROM a AS arm64\nCOPY . ."}, "build_target", "amd64"),
        ({"Dockerfile": "FROM a\nCOPY . .\nCMD uwsgi a.ini", "a.ini": "http-socket = :8001"}, "port", 8001),
        (FLASK | {"Dockerfile": "ARG V\nFROM a:$V\nCOPY . ."}, "image", None),
        (IMAGE | {"index.php": "session_start();"}, "sticky", True),
    ],
)
def test_an_image_is_read_to_the_end(tmp_path, files, key, value):
    assert make_plan(tmp_path, files).app.get(key) == value


def test_a_file_of_defaults_that_the_build_names_is_deployed(tmp_path):
    names = (".env", ".env.docker", ".env.production")
    files = {"Dockerfile": f"{DOCKERFILE}RUN cat .env.docker .env.production"} | dict.fromkeys(names, "")
    exclude = make_plan(tmp_path, files).list_layers(read_project(tmp_path))["app"]["exclude"]
    assert [name for name in names if not is_excluded(name, exclude)] == [".env.docker"]


def test_the_web_servers_module_comes_before_a_workers(tmp_path):
    files = {"requirements.txt": "flask", "celery_worker.py": "app = create_app()", "wsgi.py": "site = create_app()"}
    assert make_plan(tmp_path, files).app["command"].endswith(" wsgi:site")


def test_maven_builds_the_profile_for_production(tmp_path):
    assert " -Pprod " in make_plan(tmp_path, {"pom.xml": "<id>prod</id>"}).new_files[IMAGE_FILE]


@pytest.mark.parametrize(("script", "is_built"), [("tsc", True), ("npm run build --prefix panel", False)])
def test_a_frontend_is_built_unless_the_top_script_builds_it(tmp_path, script, is_built):
    files = {"package.json": json.dumps({"scripts": {"start": "node a.js", "build": script}})}
    plan = make_plan(tmp_path, files | {"panel/package.json": '{"scripts": {"build": "vite build"}}'})
    assert ("cd panel/" in str(plan.app["build"])) == is_built


def test_an_empty_submodule_is_named(tmp_path):
    assert "'theme' is empty" in make_plan(tmp_path, IMAGE | {".gitmodules": "\tpath = theme"}).obstacles[0]


@pytest.mark.slow
def test_enter_makes_a_required_variable_a_secret_that_must_be_set(desk):
    write_files(desk.folder, FLASK | {"pay.py": "os.environ['PAY_URL']"})
    desk.monkeypatch.setattr("sys.stdin", Keyboard("\n" * 6))
    code, printed, _ = desk.holdfast("init")
    assert (code, "secret set PAY_URL" in printed) == (Exit.OK, True)
    assert read_layers()["app"]["environment"]["PAY_URL"] == "@@PAY_URL@@"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("folder", "migration"),
    [
        (ROOT / "examples/container/poll", "python poll.py prepare"),
        (ROOT / "examples/django/site", "python manage.py migrate --noinput"),
        (ROOT / "examples/node/notes", "node migrate.js"),
        (ROOT / "examples/php/site", "php migrate.php"),
        (DATA / "languages/python", 'test "$PORT" -gt 0 && echo prepared'),
        *((DATA / "languages" / name, None) for name in ("go", "java", "node", "ruby")),
    ],
)
def test_the_examples_need_no_answer_but_their_own_migration_script(desk, folder, migration):
    shutil.copytree(folder, desk.folder, dirs_exist_ok=True)
    answer = ("--before-release", migration) if "migrate." in (migration or "") else ()
    assert (desk.holdfast("init", *answer)[0], FILE.exists()) == (Exit.OK, True)
    assert read_layers()["app"].get("before_release") == migration


@pytest.mark.slow
@pytest.mark.parametrize("project", [DJANGO, IMAGE, NODE_WITH_DATABASE, {"index.php": ""}, {"pom.xml": ""}])
def test_long_repetitions_are_read_in_little_time(tmp_path, project):
    units = ("\n", " ", "A", "A_", "env.AB ", "curl ", "heroku-php- ", "image: a", "{ ", "open(", "require ", "'")
    text = "sourceCompatibility" + "".join(unit * (30_000 // len(unit)) for unit in units)
    names = ("a.py", "shop/settings.py", "README.md", ".gitignore", "config/config.yml", "build.gradle", "serve")
    begun_s = time.process_time()
    make_plan(tmp_path, project | dict.fromkeys(names, text) | {"Procfile": "web: " + text.replace("\n", "")})
    assert time.process_time() - begun_s < 10
