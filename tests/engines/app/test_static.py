"""A static site's options. tests/lab/test_edge_rules.py has what visitors get."""

import pytest

from holdfast.config.errors import SpecError
from holdfast.config.sources.tree import Tree
from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import File
from holdfast.engines.app.source_check import source_weaknesses
from tests.support.cluster_files import build_design, build_spec, cluster_file


def test_a_static_site_gets_no_access_to_data():
    design = build_design(cluster_file("edge: {}, database: {}, cache: {}, app: {source: web, static: dist}"))
    files = {part.path: part.content for part in design.parts[Member("app", "a")] if isinstance(part, File)}
    assert "_URL" not in files["/etc/holdfast/app.env"]
    assert 'DocumentRoot "/opt/holdfast/app/current/dist"' in files["/etc/app/static.conf"]
    assert '"-f" "/etc/app/static.conf"' in files["/etc/systemd/system/app.service"]


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ("source: web, static: dist, command: x", "both `static` and `command`"),
        ("source: web, static: dist, php: .", "both `static` and `php`"),
        ("source: web, static: ../dist", "must be a subdirectory"),
        ("source: web, command: x, fallback: index.html", "only a static site"),
        ("image: nginx:1, static: dist", "does not apply to an image"),
        ("package: gitweb, static: dist", "only with `source`"),
    ],
)
def test_options_that_contradict_each_other_are_refused(options, message):
    with pytest.raises(SpecError, match=message):
        build_spec(cluster_file(f"edge: {{}}, app: {{{options}}}"))


@pytest.mark.parametrize(
    ("files", "is_reported"),
    [
        ({"dist/index.html": ""}, False),
        ({"package.json": '{"scripts": {"build": "vite build"}}'}, False),
        ({"index.html": "", "package.json": "{}"}, True),
    ],
)
def test_a_missing_site_is_reported_unless_a_build_may_write_it(files, is_reported):
    spec = build_spec(cluster_file("edge: {}, app: {source: web, static: dist}"))
    findings = source_weaknesses(spec, spec.layers["app"], Tree(tuple(files), files.__getitem__))
    assert any("no file dist/index.html" in finding.message for finding in findings) == is_reported
