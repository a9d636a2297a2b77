"""What a project needs besides its build. `init` adds it or names it, and copies no developer's settings."""

import pytest

from holdfast.common.errors import Exit, KnownError
from holdfast.features.init.project import folder
from tests.support.cli import Desk
from tests.support.init_projects import DJANGO, FILE, list_doubts, make_plan, read_layers, write_files

DOCKERFILE = "FROM a\nWORKDIR /srv\nCOPY . .\nEXPOSE 3000\nCMD serve\n"
IMAGE = {"Dockerfile": DOCKERFILE}
RAILS = IMAGE | {"Gemfile": "gem 'rails'\ngem 'pg'", "db/schema.rb": ""}
BUILT = "services:\n  web: {build: ., ports: ['3000'], environment: {DATABASE_URL: 'postgres://db/a'}}\n"
BUILT += "  db: {image: postgres}\n"


@pytest.fixture
def desk(tmp_path, monkeypatch, capsys):
    return Desk(tmp_path, monkeypatch, capsys)


def init(desk, files, *words):
    write_files(desk.folder, files)
    code, printed, said = desk.holdfast("init", *words)
    return code, " ".join((printed + said).split())


def test_a_guessed_name_for_a_published_image_does_not_end_well(desk):
    text = "services:\n  web: {image: web, ports: ['80'], environment: [DB_HOST=db]}\n  db: {image: postgres}"
    code, output = init(desk, {"compose.yaml": text})
    assert (code, "its name is a guess" in output) == (Exit.UNFIT, True)


def test_a_site_that_compose_builds_gets_what_its_sample_asks_for(desk):
    sample = "JWT_SECRET=\nBASE_URL=http://localhost\nPAY_HOST=\nDATABASE_URL=a"
    code, output = init(desk, IMAGE | {"compose.yaml": BUILT, ".env.example": sample, "Procfile": ""})
    assert (code, "for PAY_HOST." in output, FILE.exists()) == (Exit.UNFIT, True, False)
    assert init(desk, {}, "--env", "PAY_HOST=pay.test", "--before-release", "setup")[0] == Exit.OK
    web = read_layers()["web"]
    assert (web["secrets"], web["environment"]["BASE_URL"]) == (["JWT_SECRET"], "https://10.77.0.100")
    assert (web["environment"]["PAY_HOST"], web["before_release"]) == ("pay.test", "setup")


def test_a_site_that_compose_builds_keeps_sqlite_on_one_server(desk):
    files = {"compose.yaml": "services: {web: {build: ., ports: [80], volumes: ['a:/data'], tmpfs: /run}}"}
    files |= {"a.py": "import sqlite3\nmigrate()", "Dockerfile": f"{DOCKERFILE}CMD python a.py"}
    assert (init(desk, files)[0], init(desk, {}, "--uploads", "/data")[0]) == (Exit.UNFIT, Exit.OK)
    web = read_layers()["web"]
    assert (web["volumes"], web["hosts"]) == ({"/data": "local", "/run": "temporary"}, ["a"])


@pytest.mark.parametrize(("line", "is_added"), [("# rails db:migrate", True), ("rails db:migrate", False)])
def test_a_site_that_compose_builds_must_be_migrated(desk, line, is_added):
    files = {"compose.yaml": BUILT, "Dockerfile": f"{DOCKERFILE}CMD ./start.sh", "start.sh": line}
    assert (init(desk, RAILS | files)[0], "before_release" in read_layers()["web"]) == (Exit.OK, is_added)


@pytest.mark.parametrize(
    ("keys", "reason"),
    [("env_file: site.env", "'site.env' is missing"), ("volumes: ['./shop:/srv/shop']", "mounts the source code")],
)
def test_a_compose_file_that_cannot_serve_gives_way_to_the_dockerfile(tmp_path, capsys, keys, reason):
    files = {"compose.yaml": BUILT.replace("build: .", f"build: ., {keys}"), "shop/__init__.py": ""}
    assert make_plan(tmp_path, IMAGE | files).app["image"] == "Dockerfile"
    assert reason in " ".join("".join(capsys.readouterr()).split())


def test_django_that_is_fixed_in_debug_mode_gets_the_overlay_instead_of_its_image(desk):
    files = IMAGE | DJANGO | {"shop/settings.py": "DEBUG = True"}
    for _ in range(2):
        assert (init(desk, files)[0], "image" in read_layers()["app"]) == (Exit.OK, False)
    code, output = init(desk, {}, "--kind", "dockerfile")
    assert (code, "always sets DEBUG" in output) == (Exit.UNFIT, True)


@pytest.mark.parametrize(
    ("files", "words", "is_obstacle"),
    [
        (RAILS | {"app/assets/a.css": "", "Dockerfile": f"{DOCKERFILE}# precompile"}, "its assets", True),
        (RAILS | {"app/assets/a.css": "", "Dockerfile": f"{DOCKERFILE}RUN rake assets:precompile"}, "assets", False),
        (IMAGE | DJANGO | {"shop/settings.py": "DEBUG = True\nif live:\n    DEBUG = False"}, "DEBUG", False),
        ({"index.php": "require __DIR__ . '/config.php';", "config-sample.php": ""}, "config.php", True),
        ({"index.php": "require_once('a/db.php');", "a/db.php.dist": ""}, "db.php", True),
        ({"index.php": "require 'db.php';", "db-dist.php": "", "lib/drivers/db.php": ""}, "db.php", True),
        (IMAGE | {"Gemfile": "gemspec", "a.gemspec": "add_dependency 'rails'", "app/assets/a": ""}, "assets", True),
        ({"index.php": "require 'db.php';", "db.example.php": "", "db.php": ""}, "db.php", False),
        ({"index.php": "@include 'db.php';", "db.example.php": ""}, "db.php", False),
    ],
)
def test_a_step_that_the_project_leaves_to_its_users_is_named(tmp_path, files, words, is_obstacle):
    assert (words in " ".join(make_plan(tmp_path, files).obstacles)) == is_obstacle


def test_an_entrypoint_is_read_under_its_new_name(tmp_path):
    files = {"Dockerfile": 'FROM a\nCOPY . .\nCOPY run.sh /bin/entry\nEXPOSE 80\nENTRYPOINT ["/bin/entry"]'}
    files |= {"run.sh": 'rails db:migrate\nexec "$@"', "Procfile": "worker: jobs"}
    plan = make_plan(tmp_path, RAILS | files)
    assert (plan.obstacles, list_doubts(plan)) == ([], [])


def test_a_port_that_a_script_waits_for_is_not_the_sites(tmp_path):
    script = {"start.sh": "pg_isready -p 5432 --port=5432\nSMTP_PORT=1025 serve"}
    assert "port" not in make_plan(tmp_path, script | {"requirements.txt": "a", "Procfile": "web: sh start.sh"}).app
    assert "port" in list_doubts(make_plan(tmp_path, {"Dockerfile": "FROM a\nCOPY . .\nCMD sh start.sh"}))


@pytest.mark.parametrize(
    ("base", "is_used"), [("maker/base:php-8.3\n# Put nginx before it.", False), ("php:8.3-apache", True)]
)
def test_an_image_for_php_needs_a_web_server(tmp_path, base, is_used):
    assert ("image" in make_plan(tmp_path, {"Dockerfile": f"FROM {base}\nCOPY . .", "index.php": ""}).app) == is_used


@pytest.mark.parametrize("files", [IMAGE, {"index.php": ""}])
def test_sqlite_without_a_folder_is_an_obstacle(tmp_path, files):
    assert "would be lost" in make_plan(tmp_path, files, database="sqlite", uploads="none").obstacles[0]


def test_the_volumes_of_the_published_image_are_the_guess(tmp_path):
    text = "docker run -v ./a:/data -v ./a.ini:/a.ini -v db:/var/lib/mysql web"
    compose = "services:\n  a:\n    image: a\n    volumes:\n    - ./:/app\n    - ./src:/app/src\n    - redis:/store\n"
    plan = make_plan(tmp_path, IMAGE | {"README.md": text, "compose.yaml": compose, "src/a.js": ""})
    assert (plan.app["volumes"], "uploads" in list_doubts(plan)) == ({"/data": "shared"}, True)


def test_spring_gets_the_profile_and_the_url_of_its_database(tmp_path):
    files = {
        "pom.xml": "org.springframework.boot mariadb-java-client",
        "src/main/resources/application.properties": "spring.profiles.active=h2,jpa\n",
        "src/main/resources/application-mysql.properties": "url=${MYSQL_URL:jdbc:mysql://localhost/a}",
    }
    plan = make_plan(tmp_path, files)
    assert "require SPRING_PROFILES_ACTIVE" in plan.questions["env"].doubt
    assert plan.environment["MYSQL_URL"].startswith("jdbc:mariadb://")


def test_spring_gets_the_only_profile_that_suits_its_database(tmp_path):
    files = {f"src/main/resources/application-{name}.properties": "" for name in ("mysql", "postgres")}
    plan = make_plan(tmp_path, files | {"pom.xml": "org.springframework.boot"}, database="postgres")
    assert plan.environment["SPRING_PROFILES_ACTIVE"] == "postgres"


def test_a_php_site_gets_its_own_package_manager(tmp_path):
    files = {"index.php": "", "composer.json": "{}", "package.json": "{}", "yarn.lock": ""}
    composer, yarn = make_plan(tmp_path, files | {".yarnrc": "--modules-folder public/lib"}).app["build"]
    assert (composer.startswith("composer install"), "yarn install" in yarn) == (True, True)


def test_a_template_of_a_manifest_is_no_error(tmp_path):
    assert make_plan(tmp_path, IMAGE | {"skeleton/package.json": "{{ name }}"}).app["port"] == 3000


def test_the_code_that_is_read_has_a_limit(tmp_path, monkeypatch):
    monkeypatch.setattr(folder, "_MAX_CODE_CHARS", 100)
    with pytest.raises(KnownError, match="too much code"):
        make_plan(tmp_path, IMAGE | {"a.js": "a" * 60, "b.js": "b" * 60})
