"""Rules at the edge in the cluster file. test_real_edge.py has what visitors get."""

import re

import pytest

from holdfast.config.errors import SpecError
from holdfast.config.load import load
from holdfast.engines.edge.nginx.access import find_guards
from holdfast.engines.edge.nginx.spec import NginxOptions, certificate_names, weaknesses
from tests.support.cluster_files import build_spec, cluster_file


def text_of(rules, domains="a.org, b.org"):
    return cluster_file(f"edge: {{{rules}}}, app: {{source: web, command: x, domains: [{domains}]}}")


@pytest.mark.parametrize(
    ("rules", "message"),
    [
        ("redirects: {a.org: b.org, b.org: a.org}", "never ends"),
        ("redirects: {/docs/*: /docs/v2/*}", "never ends"),
        ("redirects: {a.org/x: 'https://a.org/x/?y'}", "never ends"),
        ("redirects: {'*.a.org': www.a.org}", "never ends"),
        ("redirects: {'https://a.org': b.org}", "no scheme"),
        *(
            (f"redirects: {{/a: '{target}'}}", "must be a target")
            for target in ("", "new", "//b.org", "/a b", "/*/b")
        ),
        *((f"allow: {{'{place}': [10.0.0.1]}}", "must be a place") for place in ("/a?b", "/*/a", "/a/../b", "/a b")),
        (f"allow: {{{'/a' * 70}: [10.0.0.1]}}", "too long"),
        ("allow: {admin: [10.0.0.1]}", "no application has the domain admin"),
        ("passwords: {c.org/admin: file}", "no application has the domain c.org"),
        ("allow: {/admin: []}", "allow"),
        ("allow: {/: [10.0.0.1], /hook: false}", "anybody"),
        ("passwords: {/: file, /hook: true}", "false"),
        ("passwords: {/admin: file, /hook: false}", "no rule of `passwords` closes"),
        ("passwords: {/: file}, allow: {/hook: anybody}", "no rule of `allow` closes"),
        ("passwords: {a.org/admin: file, /admin: false}", "no rule of `passwords` closes"),
        (f"headers: {{/: {{X-A: '{'$' * 500}'}}}}", "too long"),
        ("redirects: {/a: '/b?c=/*'}", "must be a target"),
        ("headers: {/: {Content-Length: 1}}", "cannot set this header"),
        ("headers: {/: {'X: Y': a}}", "a header's name"),
        ('headers: {/: {X-A: "a\\nSet-Cookie: b"}}', "one line"),
    ],
)
def test_a_wrong_rule_is_refused(rules, message):
    with pytest.raises(SpecError, match=message):
        build_spec(text_of(rules))


def test_a_redirected_domain_gets_a_certificate():
    spec = build_spec(text_of("redirects: {WWW.a.org: a.org, old.org/shop/*: b.org, /: /en}"))
    assert certificate_names(spec, spec.layers["edge"]) == ("a.org", "b.org", "old.org", "www.a.org")


@pytest.mark.parametrize(
    ("place", "domains", "closed", "still_open"),
    [
        ("a.org", "a.org, www.a.org, b.org", ["a.org/", "www.a.org/x"], ["b.org/", "a.org.b.org/"]),
        ("a.org/x", "a.org, '*.b.org'", ["a.org/x", "c.b.org/X/y"], ["a.org/", "a.org/xy"]),
        ("a.org/x", "", ["10.5.0.1/x", "b.org/x"], ["a.org/"]),
        ("/caf%C3%A9/*", "a.org", ["a.org/caf\xc3\xa9"], ["a.org/caf"]),
    ],
)
def test_no_other_name_leads_around_a_rule(place, domains, closed, still_open):
    spec = build_spec(text_of(f"allow: {{'{place}': [10.0.0.1]}}", domains))
    [guard] = find_guards(spec, NginxOptions.of(spec.layers["edge"]).allow)
    patterns = list(map(guard.pattern, guard.domains))
    assert [url for url in closed + still_open if re.match("|".join(patterns), url, re.IGNORECASE)] == closed


@pytest.mark.parametrize(("more", "count"), [("", 1), (", redirects: {b.org: a.org}", 0)])
def test_an_open_name_of_a_closed_site_is_reported(more, count):
    spec = build_spec(text_of("allow: {a.org: [10.0.0.1]}" + more))
    assert sum("is open at b.org" in each.message for each in weaknesses(spec, spec.layers["edge"])) == count


@pytest.mark.parametrize(
    ("rules", "remedy"),
    [
        ("passwords: {/wp-admin: file}", "add `/wp-admin/admin-ajax.php: false`"),
        ("allow: {a.org/blog/wp-admin/*: [10.0.0.1]}", "add `a.org/blog/wp-admin/admin-ajax.php: anybody`"),
        ("passwords: {/wp-admin: file, /wp-admin/admin-ajax.php: false}", None),
    ],
)
def test_a_closed_dashboard_of_wordpress_names_the_script_for_forms(rules, remedy):
    spec = build_spec(text_of(rules))
    findings = weaknesses(spec, spec.layers["edge"])
    assert next((each.remedy for each in findings if "admin-ajax.php" in each.message), None) == remedy


@pytest.mark.parametrize(
    ("content", "message"),
    [("anna:$6$salt$hash\nben:sesame\n", "line 2 is not NAME:HASH"), ("# none\n", "no login"), (None, "logins")],
)
def test_a_password_file_is_checked_but_never_shown(tmp_path, content, message):
    (tmp_path / "web").mkdir()
    (tmp_path / "web/index.html").touch()
    (tmp_path / "cluster.yaml").write_text(text_of("passwords: {a.org: logins}"))
    if content:
        (tmp_path / "logins").write_text(content)
    with pytest.raises(SpecError, match=message) as error:
        load(tmp_path / "cluster.yaml")
    assert "sesame" not in str(error.value)
