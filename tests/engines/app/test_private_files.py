"""What `check` says about private files, and which `.htaccess` files let the edge share assets.

test_real_apache.py tries the same tables on Apache.
"""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from holdfast.config.errors import SpecError
from holdfast.config.sources.tree import Tree
from holdfast.core.design.design import find_new_defaults
from holdfast.engines.app.impartial_rules import is_impartial
from holdfast.engines.app.private_files import find_private_files
from holdfast.engines.app.source_check import source_weaknesses
from tests.support.cluster_files import build_design, build_spec, cluster_file
from tests.support.site_files import FILES, IMPARTIAL_RULES, NOT_PUBLISHED, PARTIAL_RULES, PRIVATE, PUBLIC, SERVED

KINDS = ("php", "static")


def examine(function, options, files):
    spec = build_spec(cluster_file(f"edge: {{}}, app: {{{options}}}"))
    return list(function(spec, spec.layers["app"], Tree(tuple(files), files.__getitem__)))


def messages(options, *names):
    findings = examine(source_weaknesses, options, dict.fromkeys(names, ""))
    return "\n".join(f"{finding.message}; {finding.remedy}" for finding in findings)


@pytest.mark.parametrize("kind", KINDS)
def test_check_knows_the_files_that_apache_refuses(kind):
    private = examine(find_private_files, f"source: s, {kind}: ., public: {PUBLIC}", FILES)
    assert private == [*PRIVATE, *NOT_PUBLISHED]


@given(
    st.sampled_from(SERVED), st.sampled_from(["~", ".bak", ".1", ".save", ".sql", "-wal~", ".sql.gz"]), st.booleans()
)
def test_no_copy_of_a_served_file_is_served(name, suffix, is_upper):
    copy = (name + suffix).upper() if is_upper else name + suffix
    assert examine(find_private_files, "source: s, static: .", {copy: ""}) == [copy]


@pytest.mark.parametrize("kind", KINDS)
def test_check_names_what_is_not_served_and_how_to_publish_it(kind):
    names = ("web/index.html", "web/backup.zip", "web/a/secrets.yml", "web/.htaccess", "outside.sql")
    said = messages(f"source: s, {kind}: web", *names)
    assert "not served: 'web/backup.zip', 'web/a/secrets.yml'; list those that are meant for visitors under" in said
    assert "anybody" not in said
    assert messages(f"source: s, {kind}: web, public: [web/backup.zip, '*.yml']", *names) == ""


def test_check_names_the_types_of_files_that_are_too_many_to_list():
    names = ("index.html", "top.zip", *(f"lib/{number:02}.po" for number in range(20)), "lib/a/b.scss")
    assert "'top.zip', 'lib/00.po'" in (said := messages("source: s, static: .", *names))
    assert "and 10 more ('.po', '.scss')" in said


def test_an_archive_with_the_name_of_the_site_is_private():
    files = dict.fromkeys(("files/example.org.zip", "files/example.org-2026.tar.gz", "files/example.zip"), "")
    options = "source: s, static: ., domains: [www.example.org]"
    assert examine(find_private_files, options, files) == list(files)[:2]


def test_only_a_php_site_has_a_use_for_scripts():
    files = {"wp-config.php": ""}
    assert [examine(find_private_files, f"source: s, {kind}: .", files) for kind in KINDS] == [[], ["wp-config.php"]]


def test_an_entry_that_matches_nothing_is_reported_unless_it_may_appear_later():
    assert "'ap.zip' is not among" in messages("source: s, static: ., public: [ap.zip]", "index.html")
    assert messages("source: s, static: ., public: [ap.zip], build: [make]", "index.html") == ""
    assert (
        messages("source: s, php: ., files: [uploads], local: [uploads], public: [uploads/a.dwg]", "index.php") == ""
    )


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ("command: run, public: [a.zip]", "only a PHP site or a static site"),
        ("static: dist, public: [a.zip]", "nor in the document root dist"),
        ("php: ., files: [data], public: [data/a.pdf]", "in the closed folder data"),
        *(
            (f"static: ., public: [{entry}]", "not a plain path")
            for entry in ("../a", "/a", "a/", "'a#b'", "'a\"'", "''")
        ),
        *((f"static: ., public: [{entry}]", "not a plain path") for entry in ('"a\\nb"', "'${A}'", ".", "a//b")),
    ],
)
def test_an_entry_that_could_publish_nothing_is_refused(options, message):
    with pytest.raises(SpecError, match=message):
        build_spec(cluster_file(f"edge: {{}}, app: {{source: s, {options}}}"))


@pytest.mark.parametrize(("options", "count"), [("php: .", 2), ("static: .", 1), ("command: run", 0)])
def test_an_existing_site_is_told_what_changes(options, count):
    defaults = find_new_defaults(build_design(cluster_file(f"edge: {{}}, site: {{kind: app, source: s, {options}}}")))
    assert sum("site serves only" in each.change or "fonts of site" in each.change for each in defaults) == count


def test_only_known_rules_are_impartial():
    rules = IMPARTIAL_RULES | PARTIAL_RULES | {"unknown": "SecRule ARGS attack deny"}
    assert [name for name, text in rules.items() if is_impartial(text)] == list(IMPARTIAL_RULES)


@given(
    st.lists(st.sampled_from(list(IMPARTIAL_RULES.values()))),
    st.sampled_from(list(PARTIAL_RULES.values())),
    st.randoms(),
)
def test_no_neighbours_make_a_partial_rule_impartial(neighbours, rule, random):
    blocks = [*neighbours, rule]
    random.shuffle(blocks)
    assert is_impartial("\n".join(neighbours))
    assert not is_impartial("\n".join(blocks))


@given(st.text())
def test_no_text_hides_a_rule_that_follows_it(text):
    assert not is_impartial(f"{text}\n\nRequire ip 10.0.0.1")
