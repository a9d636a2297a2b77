"""The shortest cluster file is a safe one, and giving up a safeguard takes a line that says so."""

import json
from dataclasses import replace

import pytest
from ruamel.yaml import YAML

from holdfast.config.errors import SpecError
from holdfast.config.new_defaults import NewDefault
from holdfast.config.options.storage import repositories
from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import File
from holdfast.core.design.design import find_new_defaults
from holdfast.core.plan.output import plan_lines
from holdfast.core.status.output import StatusView
from holdfast.core.status.status import derive_status
from holdfast.features.patch.engine.readings import read_patching
from holdfast.features.survivor.cluster_file import rewrite_for_survivor
from tests.support.cluster_files import build_design, build_spec, cluster_file
from tests.support.fake_cluster import Lab
from tests.support.toy_engines import spec as toy_spec
from tests.support.views import shown

APP = "app: {source: shop, command: shop}"
SHORTEST = cluster_file(f"edge: {{}}, {APP}, database: {{}}, cache: {{}}")


def file_of(text, member, suffix):
    parts = build_design(text).parts[Member(*member.split("@"))]
    return next((part.content for part in parts if isinstance(part, File) and part.path.endswith(suffix)), "")


def is_strict(text, member="postgres@a"):
    return json.loads(file_of(text, member, "dynamic.json"))["synchronous_mode_strict"]


def backup_hosts(text):
    spec = build_spec(text)
    return "".join(repository.host for layer in spec.of_kind("backup") for repository in repositories(spec, layer))


@pytest.mark.parametrize(
    ("layers", "hosts"),
    [
        ("database: {}", "bc"),
        ("database: {engine: galera}", "bc"),
        ("app: {source: shop, command: shop, files: [uploads]}, uploads: {kind: files}", "ab"),
        ("app: {image: 'shop:1', single: true, volumes: {/data: shared}}, uploads: {kind: files}", "ab"),
        (f"{APP}, cache: {{}}", ""),
        ("app: {source: shop, command: shop, hosts: [a, b]}, database: {hosts: [c]}", "c"),
        (f"{APP}, database: {{hosts: [c]}}", "ac"),
        ("database: {}, backup: false", ""),
        ("database: {}, vault: {kind: backup, to: [{hosts: [a]}]}", "a"),
    ],
)
def test_data_is_backed_up_unless_the_file_declines(layers, hosts):
    assert backup_hosts(cluster_file(layers)) == hosts


def test_implied_backups_are_those_of_an_empty_layer():
    written = SHORTEST.replace("database: {}", "database: {}, backup: {}")
    assert build_design(SHORTEST).parts == build_design(written).parts


def test_a_host_that_only_breaks_ties_gets_no_backups():
    text = cluster_file("database: {hosts: [a, b]}", extra="promises: {durability: availability}")
    assert backup_hosts(text) == "ab"


@pytest.mark.parametrize(
    ("layers", "hosts", "lock_hosts"),
    [
        ("database: {}", "abc", "abc"),
        (f"{APP}, database: {{engine: galera, hosts: [c, d, e]}}", "abcde", "cde"),
        (APP, "abcd", "abc"),
        (APP, "ab", "a"),
        (APP, "a", "a"),
    ],
)
def test_every_cluster_installs_updates_weekly(layers, hosts, lock_hosts):
    text = cluster_file(layers, hosts)
    assert "OnCalendar=Sun 03:00 UTC" in file_of(text, "patcher@a", "holdfast-patch.timer")
    assert "".join(member.host for member in build_design(text).members_of("etcd")) == lock_hosts


@pytest.mark.parametrize("every", ["never", '""'])
def test_updates_can_be_declined(every):
    text = cluster_file(APP, extra=f"patch: {{every: {every}}}")
    assert not file_of(text, "patcher@a", "holdfast-patch.timer")
    assert not build_design(text).members_of("etcd")


def test_status_shows_the_next_patch_run_and_what_only_the_owner_can_add():
    answer = {"folder": {"/": 1}, "open": {}, "result": {}, "turn": {}, "now": 0}
    reading = read_patching(answer | {"next": {"stdout": "Sun 2027-01-10 03:00:00 UTC\n"}})
    page = shown(StatusView(derive_status(build_design(SHORTEST), {Member("patcher", "b"): reading})))
    assert "next patch run: Sun 2027-01-10 03:00:00 UTC" in page
    assert "add off-site storage" in page
    assert "nobody is told of a failure" in page


def test_each_database_waits_for_a_replica_if_it_can_have_one():
    text = cluster_file("database: {}, small: {kind: database, hosts: [a]}")
    assert is_strict(text)
    assert not is_strict(text, "small@a")
    assert not is_strict(text + "promises: {durability: availability}")


@pytest.mark.parametrize("options", ["hosts: [a, b]", "sync_replicas: 2"])
def test_without_a_spare_replica_the_file_must_choose(options):
    text = cluster_file(f"database: {{{options}}}")
    with pytest.raises(SpecError, match=r"no spare replica.*durability: protection.*durability: availability"):
        build_spec(text)
    assert is_strict(text + "promises: {durability: protection}")


def test_a_survivor_writes_alone():
    assert not is_strict(rewrite_for_survivor(SHORTEST, build_spec(SHORTEST), "b", 2), "postgres@b")


def test_only_the_last_replica_that_leaves_ends_the_waiting():
    def command(hosts):
        design = build_design(cluster_file("database: {}", hosts))
        return design.components["postgres"].membership.prepare_to_shrink(design.contexts[Member("postgres", "a")])

    assert command("a")[-1] == "relax"
    assert command("abc") == ()


def test_a_full_cache_keeps_keys_without_expiry():
    assert "maxmemory-policy volatile-lru\n" in file_of(SHORTEST, "valkey@a", "holdfast.conf")


def test_the_line_that_a_new_default_names_keeps_the_old_behaviour():
    new_defaults = find_new_defaults(build_design(SHORTEST))
    assert len(new_defaults) >= 4
    for new_default in (each for each in new_defaults if each.old_line):
        document = YAML(typ="safe").load(SHORTEST)
        path, _, value = new_default.old_line.partition(": ")
        *sections, key = path.split(".")
        section = document
        for name in sections:
            section = section.setdefault(name, {})
        section[key] = YAML(typ="safe").load(value)
        assert set(new_defaults) - set(find_new_defaults(build_design(json.dumps(document)))) == {new_default}


def test_only_the_plan_of_an_older_cluster_names_new_defaults(tmp_path):
    new_default, *_ = find_new_defaults(build_design(SHORTEST))
    lab = Lab(tmp_path)
    rules = replace(lab.toys["web"].rules, new_defaults=lambda *_: (new_default,))
    lab.toys = {**lab.toys, "web": replace(lab.toys["web"], rules=rules)}
    assert lab.plan(toy_spec()).new_defaults == ()
    lab.roles(a="leader", b="replica", c="replica")
    lab.apply()
    assert lab.plan().new_defaults == ()
    # Version 1.1 did not write this key. Other commands than apply leave it alone.
    del lab.machines["b"].ledger["design_version"]
    page = shown(plan_lines(lab.plan(), diffs=False), width=300)
    assert new_default.effect in page
    assert new_default.old_line in page


def test_a_plan_names_only_the_defaults_that_changed_after_the_last_apply(tmp_path):
    older, newer = NewDefault("older", "an effect", "a: b"), NewDefault("newer", "an effect", "", since=(2, 1))
    lab = Lab(tmp_path)
    rules = replace(lab.toys["web"].rules, new_defaults=lambda *_: (older, newer))
    lab.toys = {**lab.toys, "web": replace(lab.toys["web"], rules=rules)}
    lab.roles(a="leader", b="replica", c="replica")
    lab.apply(toy_spec())
    lab.machines["b"].ledger["design_version"] = "2.0.0"
    assert lab.plan().new_defaults == (newer,)
    assert "old behaviour" not in shown(plan_lines(lab.plan(), diffs=False), width=300)
