"""A setting or a runtime that the code needs is provided, or `init` says what is missing and where."""

import pytest

from holdfast.common.errors import Exit
from tests.support.cli import Desk
from tests.support.init_projects import NODE_WITH_DATABASE, make_plan, write_files

IMAGE = {"Dockerfile": "FROM a\nCOPY . .\nEXPOSE 3000\nCMD serve\n"}
FLASK = {"requirements.txt": "flask", "app.py": "app = Flask(__name__)"}
SITE = {"index.php": "<?php"}


@pytest.mark.parametrize(
    "strict", ["_required_env('PEPPER')", "PEPPER = env('PEPPER', default='')\nif not PEPPER:\n    raise Error"]
)
def test_a_default_elsewhere_does_not_hide_a_needed_variable(tmp_path, strict):
    plan = make_plan(tmp_path, IMAGE | {"base.py": "env('PEPPER', default=KEY)", "production.py": strict})
    assert "PEPPER" in plan.questions["env"].doubt


def test_every_unset_variable_is_named_after_an_answer_for_another(tmp_path):
    files = {".env.example": "OWNER=\nSHOP=\nSYNC=true", "a.js": "f(env.OWNER, env.SHOP)\nif (env.SYNC) sync()"}
    plan = make_plan(tmp_path, IMAGE | files, env="OWNER=me")
    assert (plan.to_do[-1].endswith(": SHOP."), "sample: SYNC." in str(plan.assumed)) == (True, True)


@pytest.mark.parametrize(("line", "value"), [("", "@@PORT@@"), ("ENV APP_PORT=3000", None)])
def test_a_port_variable_of_another_name_gets_the_port(tmp_path, line, value):
    files = {"Dockerfile": IMAGE["Dockerfile"] + line, ".env.example": "APP_PORT=3000"}
    files |= {"a.go": 'os.Getenv("APP_PORT")\nif err := r.Run(":" + env.APP_PORT); err != nil {'}
    assert make_plan(tmp_path, files).environment.get("APP_PORT") == value


@pytest.mark.parametrize(("length", "secrets"), [(32, ["SECRET_KEY"]), (50, [])])
def test_a_key_that_must_be_longer_than_a_generated_one_is_the_users(tmp_path, length, secrets):
    plan = make_plan(tmp_path, IMAGE | {"a.py": f"SECRET_KEY = env('SECRET_KEY')\nif len(SECRET_KEY) < {length}:"})
    assert (plan.secrets, "secret set SECRET_KEY (50" in str(plan.to_do)) == (secrets, not secrets)


def test_a_mode_does_not_stay_at_its_default_for_development(tmp_path):
    code = "dict(production=Live)[os.getenv('SHOP_CONFIG', 'development')]"
    assert make_plan(tmp_path, FLASK | {"config.py": code}).environment["SHOP_CONFIG"] == "production"


@pytest.mark.parametrize(
    ("code", "words"),
    [
        ("parse_ini_file(__DIR__ . '/.env');", "a.php needs the file .env"),
        ("Dotenv::createImmutable(__DIR__)->load();", "a.php needs the file .env"),
        ("Dotenv::createImmutable(__DIR__)->safeLoad();", ""),
        ("if (file_exists('.env')) Dotenv::createImmutable(__DIR__)->load();", ""),
        ("// The address\n$config['base_url'] = 'http://localhost/shop/';", "a.php:2 has a fixed address"),
        ("$base_url = getenv('BASE_URL') ?: 'http://localhost';", ""),
        ("$db = ['dbdriver' => 'mysqli',\n'hostname' => 'localhost'];", "a.php:2 has a fixed address"),
    ],
)
def test_no_answer_hides_a_setting_that_the_cluster_cannot_reach(tmp_path, code, words):
    obstacles = " ".join(make_plan(tmp_path, SITE | {"a.php": code}, env="none").obstacles)
    assert (words in obstacles, bool(obstacles)) == (True, bool(words))


def test_an_installer_that_writes_its_settings_is_named(tmp_path):
    plan = make_plan(tmp_path, SITE | {"install.php": "file_put_contents(ROOT . '/.env', $text);"}, env="A=b")
    assert "install.php writes .env" in str(plan.obstacles)


def test_a_variable_for_pages_does_not_reach_an_images_build(tmp_path):
    assert "build_args" in str(make_plan(tmp_path, IMAGE, env="VITE_TITLE=Shop").obstacles)


def test_python_gets_the_locale_and_the_common_packages_that_it_uses(tmp_path):
    code = "import requests\nimport httpx\nimport stranger\nlocale.setlocale(locale.LC_TIME, 'pt_BR.UTF-8')"
    app = make_plan(tmp_path, FLASK | {"views.py": code, "httpx.py": "", "commands/a.py": "import pandas"}).app
    assert (app["requirements"][1:], app["packages"]) == (["gunicorn", "pandas", "requests"], ["locales-all"])


def test_a_module_that_debians_node_lacks_gets_an_image(tmp_path):
    plan = make_plan(tmp_path, NODE_WITH_DATABASE | {"db.js": "import { DatabaseSync } from 'node:sqlite'"})
    assert "FROM node:22-slim" in plan.new_files["Dockerfile.holdfast"]


def test_a_ruby_without_a_maintained_image_is_an_obstacle(tmp_path):
    assert "Ruby 2.6.1" in str(make_plan(tmp_path, {"Gemfile": "ruby '2.6.1'", "config.ru": ""}).obstacles)


def test_the_parts_of_a_repository_are_named(tmp_path, monkeypatch, capsys):
    desk = Desk(tmp_path, monkeypatch, capsys)
    write_files(desk.folder, {"backend/package.json": "{}", "frontend/package.json": "{}"})
    code, printed, said = desk.holdfast("init")
    assert (code, "backend/" in printed + said, "frontend/" in printed + said) == (Exit.UNFIT, True, True)
