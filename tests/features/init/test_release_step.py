"""`before_release` runs against live data at every release, so `init` never guesses it and never lets it delete."""

import json

import pytest

from holdfast.common.errors import Exit
from tests.support.cli import Desk
from tests.support.init_projects import LARAVEL, NODE_WITH_DATABASE, list_doubts, make_plan, read_layers, write_files

PHP = {"index.php": "<?php new PDO('pgsql:' . getenv('DATABASE_URL'));"}
TABLE = "query('CREATE TABLE IF NOT EXISTS a ()')"


def node(**scripts):
    manifest = {"scripts": {"start": "node app.js"} | scripts, "dependencies": {"pg": "8"}}
    return {"package.json": json.dumps(manifest), "app.js": "connect(env.DATABASE_URL); app.listen(env.PORT)"}


@pytest.mark.parametrize(
    ("files", "words"),
    [
        (PHP | {"database/seed_test_data.php": f"query('DROP TABLE a'); {TABLE}"}, "database/seed_test_data.php"),
        (PHP | {"migrate.php": TABLE}, "migrate.php"),
        (node(migrate="node wipe.js"), "npm run migrate"),
        (node(migrate="knex migrate:latest && knex seed:run"), "npm run migrate"),
        (node(db="prisma db push --accept-data-loss") | {"Procfile": "release: npm run db"}, "--accept-data-loss"),
        (LARAVEL | {"Procfile": "release: sh up.sh", "up.sh": "php artisan migrate:fresh --seed"}, "migrate:fresh"),
    ],
)
def test_a_command_that_may_delete_data_is_named_but_never_written(tmp_path, files, words):
    plan = make_plan(tmp_path, files)
    question = plan.questions["before-release"]
    assert (plan.app["before_release"], question.guess, words in question.doubt) == ("", "none", True)


def test_a_tools_own_command_is_run_without_the_hooks_of_its_script(tmp_path):
    plan = make_plan(tmp_path, node(up="node-pg-migrate up", postup="node seed.js"))
    assert (plan.app["before_release"], list_doubts(plan)) == ("npx node-pg-migrate up", [])


@pytest.mark.parametrize(
    ("files", "is_obstacle"),
    [
        (node(prestart="prisma db push --force-reset"), True),
        (NODE_WITH_DATABASE | {"index.js": "sequelize.sync({ force: true })"}, True),
        (NODE_WITH_DATABASE | {"wipe.js": "sequelize.sync({ force: true })"}, False),
    ],
)
def test_a_start_that_deletes_data_is_an_obstacle(tmp_path, files, is_obstacle):
    assert ("can delete data" in str(make_plan(tmp_path, files).obstacles)) == is_obstacle


def test_a_compose_step_that_deletes_data_is_left_out(tmp_path, monkeypatch, capsys):
    service = "build: ., environment: {DATABASE_URL: 'postgres://db/a'}"
    compose = f"""services:
  web: {{{service}, ports: ['3000'], depends_on: {{setup: {{condition: service_completed_successfully}}}}}}
  setup: {{{service}, command: rails db:reset}}
  db: {{image: postgres}}"""
    desk = Desk(tmp_path, monkeypatch, capsys)
    write_files(desk.folder, {"compose.yaml": compose, "Dockerfile": "FROM a\nCOPY . .\nEXPOSE 3000\nCMD serve"})
    assert (desk.holdfast("init")[0], desk.holdfast("init", "--before-release", "none")[0]) == (Exit.UNFIT, Exit.OK)
    assert "before_release" not in read_layers()["web"]


def test_the_dump_is_still_named_after_the_answer(tmp_path):
    plan = make_plan(tmp_path, PHP | {"db/init.sql": "CREATE TABLE a ()"}, **{"before-release": "none"})
    assert "db/init.sql" in str(plan.to_do)


@pytest.mark.parametrize(("first", "doubts"), [("", ["before-release"]), ("CREATE TABLE `users` ();", [])])
def test_migrations_must_create_what_they_alter(tmp_path, first, doubts):
    files = {
        "pom.xml": "org.springframework flyway-core postgresql",
        "db/V9__a.sql": f"{first}ALTER TABLE users ADD a",
    }
    assert list_doubts(make_plan(tmp_path, files)) == doubts


def test_a_procfile_for_development_gives_no_workers(tmp_path):
    plan = make_plan(tmp_path, NODE_WITH_DATABASE | {"Procfile": "frontend: mise run fe:dev"}, worker="none")
    assert ("workers" in plan.app, plan.obstacles, "worker" in plan.questions) == (False, [], True)
