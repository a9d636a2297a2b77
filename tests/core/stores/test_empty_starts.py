"""No edit starts an application on empty data beside its old data, unless the cluster file says so."""

import json
import re
from dataclasses import replace

import pytest

from holdfast.common.errors import Exit
from holdfast.core.design.layout import layout_of
from holdfast.core.plan.overview import digest_options
from holdfast.core.stores.comparison import StoreComparison
from holdfast.core.stores.inference import infer_stores
from holdfast.features.survivor.cluster_file import rewrite_for_survivor
from holdfast.state.copies import STORES
from holdfast.state.history import OPTIONS_FILE, runs_folder
from tests.support.cli import Desk, Settled
from tests.support.cluster_files import build_design, build_spec, cluster_file

DB, CACHE, FILES = "database: {}", "cache: {}", "uploads: {kind: files}"
GALERA, OTHER_DB = "database: {engine: galera}", "other: {kind: database}"
SQLITE = "files: [data], local: [data]"
IMAGE = "app: {{image: 'wiki:1', installed: true, hosts: [a], volumes: {{{}}}}}".format


def app(options: str = "", name: str = "app", source: str = "site") -> str:
    return f"{name}: {{kind: app, source: {source}, command: serve{options and ', '}{options}}}"


def file(*layers: str, hosts: str = "abc", name: str = "shop") -> str:
    return cluster_file(", ".join(layers), hosts, name=name)


def compare(*texts: str, **options: object) -> StoreComparison:
    """Apply all cluster files but the last, none of which may be refused, and compare the last."""
    comparison = StoreComparison((), build_design(texts[0]), None)
    for text in texts[1:]:
        assert not list(comparison.find_problems())
        comparison = StoreComparison(
            comparison.stores_after_apply(), build_design(text), layout_of(comparison.design)
        )
    return replace(comparison, **options)


def accept(text: str, hint: str, layer: str) -> str:
    """Return a cluster file with the line that a hint offers."""
    (line,) = re.findall(r"`(start_empty: .*?)`", hint)
    return re.sub(rf"(?<=[{{ ]){layer}: {{", lambda match: f"{match[0]}{line}, ", text, count=1)


NEWS, BLOG = app("domains: [news.test]", "news", "news"), app("domains: [blog.test]", "blog", "blog")
SHOP = app("domains: [shop.test]")
HARMFUL = {
    "application renamed": (file(app(), DB), file(app(name="shop"), DB)),
    "renamed with all else": (file(NEWS, DB), file(BLOG, DB)),
    "name given to another": (
        file(SHOP, DB),
        file(app("domains: [shop.test]", "shop"), app("domains: [new.test]", source="new"), DB),
    ),
    "renamed with only files": (file(app(SQLITE), hosts="a"), file(app(SQLITE, "wiki"), hosts="a")),
    "database renamed": (file(app(), DB), file(app(), OTHER_DB)),
    "cache renamed": (file(app(), CACHE), file(app(), "sessions: {kind: cache}")),
    "files renamed": (file(app("files: [up]"), FILES), file(app("files: [up]"), "media: {kind: files}")),
    "cluster renamed": (file(app(), DB), file(app(), DB, name="store")),
    "other database": (file(app(), DB), file(app("database: other"), DB, OTHER_DB)),
    "other database name": (file(app(), DB), file(app("environment: {DB_NAME: postgres}"), DB)),
    "other name in the URL": (
        file(app(), DB),
        file(app("environment: {DATABASE_URL: 'postgres://@@DB_USER@@@@@DB_HOST@@/new'}"), DB),
    ),
    "database outside": (
        file(app(), DB),
        file(app("database: none, environment: {DATABASE_URL: 'mysql://x/y'}"), DB),
    ),
    "database engine": (file(app(), DB), file(app(), GALERA)),
    "cache engine": (file(app(), CACHE), file(app(), "cache: {engine: memcached}")),
    "new first cache": (file(app(), "jobs: {kind: cache}"), file(app(), "jobs: {kind: cache}", CACHE)),
    "other host": (file(app(f"hosts: [a], {SQLITE}")), file(app(f"hosts: [b], {SQLITE}"))),
    "second host": (file(app(f"hosts: [a], {SQLITE}")), file(app(f"hosts: [a, b], {SQLITE}"))),
    "cluster grows": (file(app(SQLITE), hosts="a"), file(app(SQLITE))),
    "one of several hosts": (file(app(f"hosts: [a, b], {SQLITE}")), file(app(f"hosts: [a, c], {SQLITE}"))),
    "unnamed file on another host": tuple(
        file(app(f"hosts: [{host}], environment: {{DB: /var/lib/app/db.sqlite}}")) for host in "ab"
    ),
    "file renamed": tuple(
        file(app(f"{SQLITE}, environment: {{DB: /var/lib/app/data/{name}.db}}"), hosts="a") for name in "ab"
    ),
    "local folder renamed": (file(app("files: [up]"), hosts="a"), file(app("files: [media]"), hosts="a")),
    "shared folder renamed": (file(app("files: [up]"), FILES), file(app("files: [media]"), FILES)),
    "folders reordered": tuple(file(app(f"files: [{x}/uploads, {y}/uploads]"), FILES) for x, y in ("ab", "ba")),
    "shared to local": (file(app("files: [up]"), FILES), file(app("files: [up], local: [up]"))),
    "shared without its host": (file(app("hosts: [a], files: [up]")), file(app("hosts: [b], files: [up]"), FILES)),
    "volume renamed": (file(IMAGE("/data: local")), file(IMAGE("/store: local"))),
    "volume shared": (file(IMAGE("/data: local")), file(IMAGE("/data: shared"), FILES)),
    "application in two steps": (
        file(SHOP, NEWS, DB),
        file(SHOP, DB),
        file(SHOP, app("domains: [x.test]", "feed", "news"), DB),
    ),
    "domain in two steps": (
        file(SHOP, NEWS, DB),
        file(SHOP, DB),
        file(SHOP, app("domains: [news.test]", "feed", "feed"), DB),
    ),
    "database in two steps": (file(app(), DB), file(app()), file(app(), CACHE), file(app(), CACHE, OTHER_DB)),
    "cache in two steps": (file(app(), CACHE), file(app()), file(app(), "jobs: {kind: cache}")),
    "hosts in two steps": (file(app(), "database: {hosts: [a]}"), file(app()), file(app(), "database: {hosts: [b]}")),
}
HARMLESS = {
    "nothing": (file(app("files: [up]"), DB, CACHE, FILES),) * 2,
    "new application": (file(SHOP, DB), file(SHOP, app("domains: [two.test]", "two"), DB)),
    "removed, and another later": (file(SHOP, NEWS, DB), file(SHOP, DB), file(SHOP, BLOG, DB)),
    "removed and put back": (file(SHOP, NEWS, DB), file(SHOP, DB), file(SHOP, NEWS, DB)),
    "first stores": (file(app()), file(app("files: [up]"), DB, CACHE, FILES)),
    "second cache": (file(app(), CACHE), file(app(), CACHE, "jobs: {kind: cache}")),
    "second database": (file(app(), DB), file(app("database: database"), DB, OTHER_DB)),
    "from memcached": (file(app(), "cache: {engine: memcached}"), file(app(), CACHE)),
    "only MariaDB renamed": (file(app(), GALERA), file(app(), "main: {kind: database, engine: galera}")),
    "database moves": tuple(
        file(app(), f"database: {{hosts: [{hosts}]}}", hosts="abcdef") for hosts in ("a, b, c", "d, e, f")
    ),
    "stateless application moves": (file(app("hosts: [a]"), DB), file(app("hosts: [b]"), DB)),
    "stateless application renamed": (file(app()), file(app(name="shop"))),
    "further folder": (file(app("files: [up]"), FILES), file(app("files: [media, up]"), FILES)),
    "growth with sharing": (file(app("files: [up]"), DB, hosts="a"), file(app("files: [up]"), DB, FILES)),
    "further host with its own": (file(app(f"hosts: [a, b], {SQLITE}")), file(app(SQLITE))),
    "fewer hosts": (file(app(SQLITE)), file(app(f"hosts: [a, b], {SQLITE}"))),
    "host renamed": (file(app(SQLITE), hosts="a"), file(app(SQLITE), hosts="z")),
    "wider folder": (file(app("files: [data]"), hosts="a"), file(app("files: [.]"), hosts="a")),
    "folder named at last": tuple(
        file(app(f"environment: {{UPLOAD_DIR: /var/lib/app/up}}{files}"), hosts="a")
        for files in ("", ", files: [up]")
    ),
    "new version of an image": (file(IMAGE("/data: local")), file(IMAGE("/data: local")).replace(":1", ":2")),
}


@pytest.mark.slow
@pytest.mark.parametrize("texts", HARMFUL.values(), ids=HARMFUL)
def test_an_empty_start_is_refused_until_the_file_accepts_it(texts):
    (problem,) = compare(*texts).find_problems()
    assert "would start on empty data" in problem.message
    accepted = accept(texts[-1], problem.hint, problem.path[1])
    assert not list(compare(*texts[:-1], accepted, texts[-1]).find_problems()), "the line is needed only once"


@pytest.mark.slow
@pytest.mark.parametrize("texts", HARMLESS.values(), ids=HARMLESS)
def test_other_edits_pass(texts):
    assert not list(compare(*texts).find_problems())


def test_a_line_that_stays_accepts_no_later_edit():
    line = "start_empty: [/var/lib/app/data@b]"
    texts = [file(app(f"hosts: [{host}], {SQLITE}, {line}")) for host in "abc"]
    (problem,) = compare(*texts).find_problems()
    assert problem.message.endswith("in /var/lib/app/data@c, while the old data stays in /var/lib/app/data@b")


def test_an_unfinished_apply_can_be_undone_or_finished():
    old, new = (file(app(f"hosts: [{host}], {SQLITE}, start_empty: [/var/lib/app/data@b]")) for host in "ab")
    unfinished = compare(old, new)
    for text in (old, new):
        comparison = replace(unfinished, recorded=unfinished.stores_during_apply(), design=build_design(text))
        assert not list(comparison.find_problems())
    assert [store.label for store in comparison.stores_after_apply()] == ["/var/lib/app/data@b"]


def test_a_dead_host_may_get_a_successor_unless_it_had_the_only_files():
    dead = frozenset("a")
    several = (file(app(f"hosts: [{hosts}], {SQLITE}")) for hosts in ("a, b", "b, c"))
    assert not list(compare(*several, excluded_hosts=dead).find_problems())
    assert list(compare(*HARMFUL["other host"], excluded_hosts=dead).find_problems())


@pytest.mark.slow
def test_a_survivor_continues_and_grows_again():
    text = file(app("files: [up, own], local: [own]"), "database: {hosts: [a, b, c]}", "cache: {hosts: [a]}", FILES)
    alone = compare(text, rewrite_for_survivor(text, build_spec(text), "b", 2), is_in_repair=True)
    assert not list(alone.find_problems())
    grown = StoreComparison(alone.stores_after_apply(), build_design(text), layout_of(alone.design))
    assert not list(grown.find_problems())


BUCKET = "backup: {to: [{s3: {endpoint: s3.test, bucket: far, access_key: K, secret_key: s3.key}}]}"


@pytest.mark.slow
def test_new_servers_after_a_fire_may_have_other_names_and_addresses():
    def is_refused(*layers: str, options: str = "files: [up]", name: str = "app") -> bool:
        old = file(app(options), DB, CACHE, FILES, *layers)
        new = file(app(options, name), DB, CACHE, FILES, *layers, hosts="xyz").replace("10.5.", "10.6.")
        return bool(list(compare(old, new, layout=None).find_problems()))

    assert not is_refused(BUCKET)
    assert is_refused(), "nothing would bring the data back"
    assert is_refused(BUCKET, name="shop")
    assert is_refused(BUCKET, options="files: [up, own], local: [own]"), "only a host of the same name gets those"
    moved = (file(app(), f"database: {{hosts: [{host}]}}", BUCKET) for host in "ab")
    assert list(compare(*moved, layout=None).find_problems()), "after `remove`, the old servers still have the data"


class Unsettled(Settled):
    """A server that lacks the variables of each application until an apply has written them."""

    def _state(self, part):
        is_missing = part["key"].startswith("file:/etc/holdfast/app") and part["key"] not in self.done
        return {"state": "absent"} if is_missing else super()._state(part)


@pytest.fixture
def desk(desk: Desk) -> Desk:
    desk.machines = {name: Unsettled(name) for name in "abc"}
    return desk


def run(desk: Desk, text: str, *words: str) -> tuple[int, str]:
    for name in ("site", "news", "blog"):
        (desk.folder / name).mkdir(exist_ok=True)
        (desk.folder / name / "main.py").write_text(name)
    (desk.folder / "cluster.yaml").write_text(text)
    code, _, said = desk.holdfast(*words)
    return code, " ".join(said.split())


@pytest.mark.slow
def test_commands_refuse_before_any_change(desk: Desk):
    old, new = HARMFUL["application renamed"]
    assert run(desk, old, "apply", "-y")[0] == Exit.OK
    done = [list(machine.done) for machine in desk.machines.values()]
    for words in (("plan",), ("apply", "-y"), ("release", "-y")):
        code, said = run(desk, new, *words)
        assert code != Exit.OK
        assert "shop would start on empty data in app_shop@/var/lib/postgresql/" in said
    assert [machine.done for machine in desk.machines.values()] == done
    assert run(desk, accept(new, said, "shop"), "apply", "-y")[0] == Exit.OK
    assert run(desk, new, "plan")[0] == Exit.OK
    assert run(desk, new, "remove", "-y")[0] == Exit.OK
    assert "would start on empty data" in run(desk, old, "plan")[1]


@pytest.mark.slow
def test_the_first_plan_after_an_update_refuses_too(desk: Desk):
    old, new = HARMFUL["application renamed"]
    assert run(desk, old, "apply", "-y")[0] == Exit.OK
    (desk.folder / ".holdfast" / STORES).unlink()
    assert run(desk, old, "plan")[0] == Exit.OK
    assert "would start on empty data" in run(desk, new, "plan")[1]


# Without a record, the first two edits go unnoticed, and the others are refused as doubtful.
NEED_A_RECORD = ("name given to another", "new first cache", "only MariaDB renamed", "further folder", "wider folder")
SINGLE_EDITS = [name for name, texts in (HARMFUL | HARMLESS).items() if len(texts) == 2 and name not in NEED_A_RECORD]


@pytest.mark.slow
@pytest.mark.parametrize("name", SINGLE_EDITS)
def test_a_cluster_without_a_record_is_judged_by_its_history(tmp_path, name):
    old, new = map(build_design, (HARMFUL | HARMLESS)[name])
    run_folder = runs_folder(tmp_path / "cluster.yaml") / "1"
    run_folder.mkdir(parents=True)
    (run_folder / OPTIONS_FILE).write_text(json.dumps(digest_options(old.spec)))
    (run_folder / "plan.json").write_text(json.dumps({"cluster": old.spec.name}))
    stores = infer_stores(tmp_path / "cluster.yaml", new, layout_of(old))
    assert bool(list(StoreComparison(stores, new, layout_of(old)).find_problems())) == (name in HARMFUL)
