"""`init` in a project's folder: what it recognises, what it writes, and what stays on the operator's computer."""

import sqlite3
from contextlib import closing
from pathlib import Path

import pytest

from holdfast.common.errors import Exit
from holdfast.config.load import load, recipe_of, tree_of
from holdfast.config.sources.tree import is_excluded
from holdfast.engines.app.requirements import read_manifest
from holdfast.features.init.project.folder import read_project
from holdfast.features.init.project.steps import ProjectKind, recognise_project
from tests.support.cli import Desk, Keyboard
from tests.support.init_projects import (
    DJANGO,
    FILE,
    LARAVEL,
    NODE,
    NODE_WITH_DATABASE,
    list_doubts,
    make_plan,
    read_layers,
    write_files,
)

WORDPRESS = {"wp-settings.php": "", "index.php": "", "wp-config.php": "<?php $table_prefix = 'old_';"}
PHP = {"index.php": "<?php new PDO('pgsql:' . parse_url(getenv('DATABASE_URL'))); session_start(); migrate();"}
NODE_WITH_DATA = {
    "package.json": '{"scripts": {"start": "node app.js"}}',
    "app.js": "save(path.join(ROOT, 'server-data')); socket.on('data', f); listen(env.PORT)",
    "server-data/.gitignore": "*.json",
    "server-data/board.json": "{}",
    ".gitignore": "/data\npg_data/\n",
}
DOCKERFILE = {
    "Dockerfile": "FROM a\nEXPOSE 1\nFROM b\nCOPY . .\nENV PORT=8080\nEXPOSE ${PORT}\nVOLUME /data\nCMD a\n",
    "Cargo.toml": "[dependencies]\naxum = '1'",
}
COMPOSE = DOCKERFILE | {"compose.yaml": "services:\n  web: {build: ., ports: ['80:8080']}\n"}


@pytest.fixture
def desk(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> Desk:
    return Desk(tmp_path, monkeypatch, capsys)


def test_a_key_that_must_be_long_is_left_to_the_user_and_is_long_in_the_build_too(tmp_path):
    plan = make_plan(tmp_path, DJANGO | {"shop/checks.py": "if len(SECRET_KEY) < 50: raise SystemExit"})
    (key,) = (word for word in plan.app["build"][0].split() if word.startswith("SECRET_KEY="))
    assert (plan.secrets, len(key.removeprefix("SECRET_KEY="))) == ([], 50)


@pytest.mark.parametrize("answers", [{}, {"command": "gunicorn --bind :$PORT shop:create_app()"}])
def test_a_flask_factory_gets_its_server(tmp_path, answers):
    files = {"requirements.txt": "flask\n", "shop/__init__.py": "def create_app(config=None):\n    pass\n"}
    plan = make_plan(tmp_path, files, **answers)
    assert "shop:create_app()" in plan.app["command"]
    assert "gunicorn" in plan.app["requirements"]


def test_django_gets_an_overlay_and_placeholders_for_its_build(tmp_path: Path) -> None:
    plan = make_plan(tmp_path, DJANGO | {"shop/pay.py": "env('PAY_TOKEN'), env('DB_PORT')"}, env="PAY_TOKEN")
    assert plan.app["requirements"] == ["requirements.txt", "gunicorn", "whitenoise", "psycopg2-binary"]
    assert (plan.secrets, plan.app["files"], plan.exclude) == (["SECRET_KEY"], ["media"], ["/photos"])
    assert {"SECRET_KEY=-", "PAY_TOKEN=-", "DB_PORT=1", "collectstatic"} < set(plan.app["build"][0].split())
    assert "from shop.settings import *" in plan.new_files["holdfast_settings.py"]
    compile(plan.new_files["holdfast_settings.py"], "holdfast_settings.py", "exec")


def test_django_in_a_subfolder_runs_with_its_production_settings(tmp_path: Path) -> None:
    manage = "import django\nos.environ.setdefault('DJANGO_SETTINGS_MODULE', 'site.settings.dev')"
    files = {"src/manage.py": manage, "Pipfile": '[packages]\ndjango = "*"\nmysqlclient = "*"'}
    files |= {f"src/site/{name}.py": "pass" for name in ("wsgi", "settings/dev", "settings/production")}
    plan = make_plan(tmp_path, files)
    assert plan.app["command"].endswith("--chdir src site.wsgi")
    assert plan.app["before_release"] == "env --chdir=src python manage.py migrate --noinput"
    assert "from site.settings.production import *" in plan.new_files["src/holdfast_settings.py"]
    assert (plan.app["requirements"][0], plan.layers["database"]["engine"]) == ("Pipfile", "galera")


def test_django_with_an_empty_settings_package_runs_with_its_base_settings(tmp_path: Path) -> None:
    files = {"manage.py": "import django", "shop/settings/__init__.py": "", "shop/settings/base.py": "pass"}
    assert "from shop.settings.base import *" in make_plan(tmp_path, files).new_files["holdfast_settings.py"]


@pytest.mark.parametrize(("name", "is_collected"), [("notes.md", True), ("gulpfile.js", False)])
def test_static_files_are_collected_unless_another_tool_made_them(tmp_path, name, is_collected) -> None:
    plan = make_plan(tmp_path, DJANGO | {"static/staticfiles.json": "{}", name: ""})
    assert ("collectstatic" in str(plan.app["build"])) == is_collected


def test_node_with_several_drivers_is_switched_to_the_stores_of_the_cluster(tmp_path: Path) -> None:
    package = '{"scripts": {"start": "node app.js"}, "dependencies": {"pg": "8", "sqlite3": "5", "ioredis": "5"}}'
    package = package.replace('"pg"', '"knex": "3", "pg"')
    examples = "DB_CLIENT=sqlite3\nREDIS_ENABLED=false\nSITE_DOMAIN=localhost"
    code = "if (env.DB_CLIENT === 'pg') connect()"
    plan = make_plan(tmp_path, {"package.json": package, ".example.env": examples, "app.js": code})
    values = [plan.environment[name] for name in ("DB_CLIENT", "REDIS_ENABLED", "SITE_DOMAIN")]
    assert values == ["pg", "true", "shop.example.org"]
    assert "build-essential" in plan.app["build_packages"]


def test_node_gets_its_database_by_its_own_variables(tmp_path: Path) -> None:
    code = "connect(process.env.PGHOST, process.env['POSTGRES_PASSWORD'], env.DB_USER, env.DB_NAME); app.listen(3000)"
    plan = make_plan(tmp_path, NODE | {"app.js": code})
    assert (plan.app["command"], plan.app["health"], plan.app["port"]) == ("node app.js", "tcp", 3000)
    assert (plan.environment["PGHOST"], plan.environment["POSTGRES_PASSWORD"]) == ("@@DB_HOST@@", "@@DB_PASSWORD@@")
    assert (plan.environment["PGPORT"], plan.obstacles, plan.new_files) == ("@@DB_PORT@@", [], {})


@pytest.mark.parametrize(
    ("instructions", "volumes"),
    [
        ("FROM a\nENV HOME=/srv/app\nVOLUME ${HOME}/data $HOME/logs/", ["/srv/app/data", "/srv/app/logs"]),
        ('FROM a\nENV A /srv\nENV B="$A/b" C=c\nVOLUME ["$B/${C}", "${D:-/d}"]\nENV C=late', ["/srv/b/c", "/d"]),
        ("ARG ROOT=/opt\nFROM a\nARG ROOT\nvolume $ROOT/data", ["/opt/data"]),
        ("FROM a AS base\nENV A=/a\nVOLUME /one\nFROM b\nENV A=/b\nFROM base\nVOLUME $A/two", ["/one", "/a/two"]),
    ],
)
def test_the_variables_in_a_volume_are_expanded(tmp_path: Path, instructions: str, volumes: list[str]) -> None:
    plan = make_plan(tmp_path, {"Dockerfile": instructions})
    assert (list(plan.app["volumes"]), plan.obstacles) == (volumes, [])


@pytest.mark.parametrize(
    ("files", "is_doubtful"),
    [
        ({"Dockerfile": "FROM a\nVOLUME /data\nENV DATABASE_URL=sqlite:////data/a.db\n"}, False),
        ({"Dockerfile": "FROM a\nVOLUME /data\nENV DATABASE_URL=sqlite:////srv/a.db\n"}, True),
        ({"index.php": "<?php $db = new PDO('sqlite:data/site.db');"}, True),
    ],
)
def test_sqlite_is_not_spread_over_servers_in_silence(tmp_path, files, is_doubtful):
    plan = make_plan(tmp_path, files)
    assert ("uploads" in list_doubts(plan), "local" in plan.app, "uploads" in plan.layers) == (
        is_doubtful,
        True,
        False,
    )
    assert "One server runs the site" in " ".join(plan.assumed)


def test_a_variable_of_the_base_image_is_not_guessed(tmp_path: Path) -> None:
    health = "HEALTHCHECK CMD curl http://localhost/api/$VERSION/up"
    plan = make_plan(tmp_path, {"Dockerfile": f"FROM a\nENV HOME=/a\nFROM b\nVOLUME $HOME/data\n{health}"})
    assert ("volumes" in plan.app, plan.app["health"]) == (False, "tcp")
    assert "`VOLUME $HOME/data`" in plan.obstacles[0]


def test_the_variables_in_the_port_and_the_health_path_are_expanded(tmp_path: Path) -> None:
    health = "HEALTHCHECK CMD curl http://localhost:$PORT${BASE}/up"
    plan = make_plan(tmp_path, {"Dockerfile": f"FROM a\nARG P=81\nENV PORT=$P BASE=/api\nEXPOSE $PORT/tcp\n{health}"})
    assert (plan.app["port"], plan.app["health"]) == (81, "/api/up")


def test_node_builds_its_frontend(tmp_path: Path) -> None:
    app = make_plan(tmp_path, NODE | {"client/package.json": '{"scripts": {"build": "vite build"}}'}).app
    assert "(cd client/ && npm install" in app["build"][-1]


@pytest.mark.parametrize(("setting", "is_needed"), [("", False), ("STATICFILES_DIRS = ['node_modules']", True)])
def test_django_installs_node_packages_only_if_it_serves_them(tmp_path: Path, setting: str, is_needed: bool) -> None:
    plan = make_plan(tmp_path, DJANGO | {"package.json": "{}", "shop/settings.py": setting})
    assert ("/package.json" not in plan.exclude) == is_needed


def test_a_program_gets_only_the_data_folder_that_it_uses_and_runs_once(tmp_path: Path) -> None:
    app = make_plan(tmp_path, NODE_WITH_DATA).app
    assert (app["files"], app["writable"], app["single"]) == (["server-data"], ["server-data"], True)


def test_a_folder_with_committed_files_stays_in_the_release(tmp_path: Path) -> None:
    files = NODE_WITH_DATA | {"server-data/.gitignore": "*\n!seed.json", "server-data/seed.json": "{}"}
    plan = make_plan(tmp_path, files)
    assert (plan.app["writable"], plan.exclude) == ([], [])


@pytest.mark.parametrize(
    "files",
    [
        {"index.php": "", "composer.json": "{}"},
        {"index.php": "", ".user.ini": "session.auto_start = 1"},
        WORDPRESS | {"wp-content/plugins/cart/cart.php": "<?php session_start ();"},
    ],
)
def test_php_that_may_use_sessions_gets_a_cache(tmp_path: Path, files: dict[str, str]) -> None:
    assert "cache" in make_plan(tmp_path, files).layers


def test_a_program_that_only_stores_uploads_runs_on_every_server(tmp_path: Path) -> None:
    files = NODE_WITH_DATA | {"app.js": "multer({ dest: 'uploads/' })", ".gitignore": "uploads/*"}
    app = make_plan(tmp_path, files).app
    assert (app["writable"], "single" in app) == (["uploads"], False)


@pytest.mark.parametrize(("setting", "folders"), [("'NAME':", []), ("QUEUE =", ["data"])])
def test_django_needs_no_folder_for_its_replaced_database(tmp_path: Path, setting: str, folders: list[str]) -> None:
    settings = f"{DJANGO['shop/settings.py']}\n{setting} BASE_DIR / 'data' / 'db.sqlite3'"
    plan = make_plan(tmp_path, DJANGO | {"shop/settings.py": settings, ".gitignore": "/data"})
    assert plan.app["writable"] == folders


def test_php_gets_a_database_and_shared_sessions(tmp_path: Path) -> None:
    plan = make_plan(tmp_path, {"public/index.php": PHP["index.php"]})
    assert (plan.app["php"], sorted(plan.layers), plan.obstacles) == ("public", ["cache", "database"], [])
    assert plan.app["database_scheme"] == "postgres"


def test_php_with_its_data_in_files_runs_once_and_keeps_its_access_rules(tmp_path: Path) -> None:
    plan = make_plan(tmp_path, {"index.php": "", "doku.php": "", "data/.htaccess": "Require all denied"})
    assert (plan.app["files"], plan.app["single"], plan.exclude) == (["data"], True, [])


@pytest.mark.parametrize(
    ("files", "obstacle"),
    [
        (NODE | {"app.js": "connect('localhost')"}, "No known variable"),
        ({"package.json": NODE["package.json"].replace("pg", "mongoose")}, "does not run the database"),
        (NODE | {"app.js": "connect(`pg://me@${process.env.PGHOST}:5432/app`)"}, "password, user, name, port"),
        (NODE_WITH_DATABASE | {"Procfile": "web: npm run dev"}, "is for development"),
        (NODE | {"app.js": "connect(env.DB_HOST, 'me', 'secret')"}, "No known variable"),
        ({"index.php": "<?php mysqli_connect('localhost');"}, "No known variable"),
        (DJANGO | {"cart/models.py": "class Cart(models.Model): pass"}, "makemigrations cart"),
    ],
)
def test_what_cannot_work_is_named(tmp_path: Path, files: dict[str, str], obstacle: str) -> None:
    assert obstacle in " ".join(make_plan(tmp_path, files).obstacles)


@pytest.mark.parametrize(
    ("files", "kind"),
    [
        (DJANGO | COMPOSE, ProjectKind.COMPOSE),
        (DJANGO | DOCKERFILE, ProjectKind.DOCKERFILE),
        (NODE | DOCKERFILE | {"compose.yaml": "services: {web: {build: ., volumes: ['.:/app']}}"}, "dockerfile"),
        (NODE | {"compose.yaml": "services: {web: {image: makers/web, ports: [80]}}"}, ProjectKind.NODE),
        (NODE | {"requirements.txt": "mkdocs"}, ProjectKind.NODE),
        (LARAVEL | {"Dockerfile": "FROM php:8.4-fpm\nCOPY . ."}, ProjectKind.LARAVEL),
        ({"index.html": "", "server.ts": "Deno.serve(handle)"}, None),
        ({"www/index.html": "", "compose.yaml": "services: {web: {image: web}}"}, ProjectKind.COMPOSE),
        ({"index.html": "", "app.py": "PASSWORD = 'a'"}, None),
        (LARAVEL | NODE, ProjectKind.LARAVEL),
        (COMPOSE, ProjectKind.COMPOSE),
        (DOCKERFILE | {"compose.yaml": "services: {db: {image: postgres}}"}, ProjectKind.DOCKERFILE),
        (DOCKERFILE | {"package.json": '{"scripts": {"lint": "eslint"}}'}, ProjectKind.DOCKERFILE),
        (PHP, ProjectKind.PHP),
        (PHP | DOCKERFILE, ProjectKind.DOCKERFILE),
        ({f"projects/{name}": text for name, text in DJANGO.items()}, None),
    ],
)
def test_the_kind_of_project(tmp_path: Path, files: dict[str, str], kind: ProjectKind | None) -> None:
    write_files(tmp_path, files)
    assert recognise_project(tmp_path / FILE, None)[1] == kind


def test_a_link_out_of_the_project_is_not_read(tmp_path: Path) -> None:
    write_files(tmp_path, {"outside": "KEY=value", "project/app.js": ""})
    (tmp_path / "project/.env.example").symlink_to(tmp_path / "outside")
    assert read_project(tmp_path / "project").read(".env.example") == ""


@pytest.mark.parametrize(
    ("name", "pattern", "is_match"),
    [
        ("a/.env.local", ".env*", True),
        ("media/a/b.png", "/media", True),
        ("shop/media/b.png", "/media", False),
        ("shop/media/b.png", "media/", True),
        ("cache/a/b.php", "/cache/*.php", False),
    ],
)
def test_patterns_of_exclude(name: str, pattern: str, is_match: bool) -> None:
    assert is_excluded(name, [pattern]) is is_match


@pytest.mark.parametrize(
    ("files", "lines"),
    [
        ({"r/live.txt": "-r base.txt\n-e .\nb==2 \\\n --hash=x # why", "r/base.txt": "a"}, ["a", "b==2   --hash=x"]),
        ({"r.txt": "a==1\n" + "b\r\n".encode("utf-16-le").decode()}, ["a==1", "b"]),
        ({"Pipfile": "[packages]\na = '*'", "Pipfile.lock": '{"default": {"a": {"version": "==1"}}}'}, ["a==1"]),
        (
            {
                "pyproject.toml": "[tool.poetry.dependencies]\npython = '^3'\na = '^4.2'\nB = {extras = ['x']}",
                "poetry.lock": "[[package]]\nname = 'b'\nversion = '2.0'",
            },
            ["a>=4.2,==4.*", "B[x]==2.0"],
        ),
    ],
)
def test_manifests(files: dict[str, str], lines: list[str]) -> None:
    assert read_manifest(next(iter(files)), lambda name: files.get(name, "")) == lines


@pytest.mark.slow
@pytest.mark.parametrize(
    "files",
    [
        DJANGO,
        NODE_WITH_DATABASE,
        NODE_WITH_DATA,
        LARAVEL,
        WORDPRESS,
        PHP,
        DOCKERFILE,
        COMPOSE,
    ],
)
def test_a_project_gets_a_sound_file_and_its_private_files_stay_here(desk: Desk, files: dict[str, str]) -> None:
    private_files = {".env": "SECRET_KEY=hunter2", "env/pyvenv.cfg": "", "node_modules/a.js": "", ".git/HEAD": ""}
    write_files(desk.folder, files | private_files)
    Path("env/python").symlink_to("/usr/bin/python3")
    with closing(sqlite3.connect("local.db")) as database:
        database.execute("CREATE TABLE orders (id)")
    code, printed, said = desk.holdfast("init", *(("--public-uploads", "none") if files is DJANGO else ()))
    assert (code, desk.holdfast("check")[0]) == (Exit.OK, Exit.OK), printed + said
    assert "hunter2" not in printed + said + FILE.read_text()
    assert "example.org" not in FILE.read_text().replace("admin@example.org", "")
    spec = load(FILE)
    (source,) = spec.sources.values()
    released_names = {name for name, _, _ in tree_of(FILE, spec, source)}
    assert released_names.isdisjoint({*private_files, "local.db", "env/python", "cluster.yaml", "wp-config.php"})
    assert {name: Path(name).read_text() for name in files} == files
    assert not Path("ran").exists()


@pytest.mark.slow
def test_a_requirement_replaces_the_projects_pin(desk: Desk) -> None:
    write_files(desk.folder, DJANGO)
    desk.holdfast("init")
    FILE.write_text(FILE.read_text().replace("whitenoise", "pillow>=10.4", 1))
    spec = load(FILE)
    recipe = recipe_of(FILE, spec, spec.sources["app"])
    assert recipe
    assert (recipe.inputs["requirements.txt"], "'pillow>=10.4'" in recipe.install[-1]) == ("Django==5.1\n", True)


@pytest.mark.slow
def test_the_questions_replace_a_labs_file_but_nothing_that_was_edited(desk: Desk) -> None:
    write_files(desk.folder, DJANGO | {"backup.key": "secret\n"})
    desk.holdfast("init")
    Path("holdfast_settings.py").write_text("mine")
    answers = "10.0.0.2 10.0.0.3 10.0.0.4", "10.0.0.9", "shop.example.org", "s3://me@s3.eu-west-1.example.org/shop"
    desk.monkeypatch.setattr("sys.stdin", Keyboard("\n".join((*answers, ""))))
    assert (desk.holdfast("init")[0], desk.holdfast("check")[0]) == (Exit.OK, Exit.OK)
    layers = read_layers()
    assert (layers["edge"], layers["app"]["domains"]) == ({"vip": "10.0.0.9"}, ["shop.example.org"])
    assert layers["backup"]["to"][1]["s3"]["region"] == "eu-west-1"
    assert Path("holdfast_settings.py").read_text() == "mine"
    FILE.write_text(edited_text := f"# mine\n{FILE.read_text()}")
    assert (desk.holdfast("init")[0] != Exit.OK, FILE.read_text()) == (True, edited_text)


@pytest.mark.parametrize(
    "options", ["--backup s3://me:hunter2@host/bucket", "--backup s3://me@host/bucket", "--domain a/b", "--kind node"]
)
def test_a_wrong_option_writes_nothing(desk: Desk, options: str) -> None:
    write_files(desk.folder, DJANGO)
    files_before = desk.files()
    code, printed, said = desk.holdfast("init", *options.split())
    assert (code != Exit.OK, desk.files(), "hunter2" in printed + said) == (True, files_before, False)
