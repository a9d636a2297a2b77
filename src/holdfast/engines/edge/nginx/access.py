"""Turn the options `passwords` and `allow` into patterns for nginx, and validate them.

The application gets a URL as the client sent it, and may read it differently from nginx. So `access.conf.j2` first
refuses every path that can be read in several ways. The patterns then compare the host name and the beginning of the
decoded path, which takes the same time for any URL.
"""

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from hashlib import sha256
from typing import Any
from urllib.parse import quote, unquote_to_bytes

from holdfast.common.domains import covers, is_wildcard
from holdfast.common.finding import Finding
from holdfast.config.spec import Layer, Problem, Spec
from holdfast.core.contract.guards import is_opening
from holdfast.core.contract.kinds import HttpTerms
from holdfast.core.contract.services import ServiceOptions
from holdfast.engines.edge.nginx.places import WORD_MAX, Place, RuleOptions, host_pattern

# The longest path, as the client sends it, on a site that has closed paths.
PATH_MAX_BYTES = 2048
# One client may send this many wrong passwords at once, and then one in each interval.
GUESSES_AT_ONCE, GUESS_INTERVAL_S = 10, 30
# PHP's frameworks ignore the name of their script, also in a folder. Symfony needs no slash after it.
_INDEX_SCRIPT = r"(?:index\.php/?){0,2}"
_ANY_SCRIPT = r"(?>[^/]{0,64}?\.php/?){0,2}"
_HTPASSWD_LINE = re.compile(r"[^:\s]+:\$(apr1|2[aby]|5|6|y)\$[!-9;-~]+(:.*)?")
_WORDPRESS_ADMIN, _WORDPRESS_FORMS = "/wp-admin", "/wp-admin/admin-ajax.php"


@dataclass(frozen=True, slots=True)
class Guard:
    """A rule that closes a place.

    - ``text``: its key in the cluster file.
    - ``place``: with the path in its shortest form.
    - ``value``: the name of the password file, or the admitted networks.
    - ``domains``: the names under which the place is closed; "" stands for all.
    - ``openings``: the places inside it that are open again.
    """

    text: str
    place: Place
    value: Any
    domains: tuple[str, ...]
    openings: tuple[Place, ...]

    def pattern(self, domain: str, script: str = _ANY_SCRIPT) -> str:
        """Return the pattern of all URLs of a domain that an application may take for this place."""
        return f"^{host_pattern(domain)}{_path_pattern(self.place.path, script)}"

    def script_pattern(self, domain: str) -> str:
        """Return the pattern of the URLs that lead to this place only if a script such as app.php is ignored."""
        without_script = _path_pattern(self.place.path, _INDEX_SCRIPT)
        return f"^{host_pattern(domain)}(?!{without_script}){_path_pattern(self.place.path, _ANY_SCRIPT)}"

    @property
    def opening_patterns(self) -> list[str]:
        """The patterns of the openings, for a path as the client sent it. No other spelling is open."""
        return [
            f"^{host_pattern(domain)}{re.sub('%..', _any_case, re.escape(opening.path))}(?:/|$)"
            for opening in self.openings
            for domain in _with_www(opening.domain)
        ]


def _any_case(match: re.Match[str]) -> str:
    return f"(?i:{match[0]})"


def _shortest_form(path: str) -> str:
    """Return a path without the parts that servers add: they find /a.html and /index.php/a at /a too."""
    decoded = re.sub(b"/+", b"/", unquote_to_bytes(path).lower())
    return quote(re.sub(rb"/index\.php(?=/)|(/index)?\.(html|php)$", b"", decoded).rstrip(b"/"))


def _byte_pattern(byte: int) -> str:
    # A path may have encoded a space or a foreign letter twice. Other paths that do so are refused.
    return rf"(?:\x{byte:02x}|%{byte:02x})" if byte == 0x20 or byte > 0x7F else rf"\x{byte:02x}"


def _path_pattern(path: str, script: str) -> str:
    """Return a pattern, for use without regard to case, of the decoded paths that may lead to or below ``path``."""
    segments = ("".join(map(_byte_pattern, unquote_to_bytes(segment))) for segment in path.split("/")[1:])
    # /admin.json counts as /admin, but /administration does not.
    return "".join(f"/{script}{segment}" for segment in segments) + r"(?![\w-])" if path else "/"


def _with_www(domain: str) -> tuple[str, ...]:
    bare_domain = domain.removeprefix("www.")
    return (domain,) if not domain or is_wildcard(domain) else (bare_domain, f"www.{bare_domain}")


def sites(spec: Spec) -> list[tuple[str, ...]]:
    """Return the domains of each application behind the edge; ``("",)`` for one that answers to any name."""
    options = map(ServiceOptions.of, spec.of_kind("app"))
    return [each.domains or ("",) for each in options if not each.clients]


def guarded_domains(spec: Spec, place: Place) -> tuple[str, ...]:
    """Return the domains on which a password or a list of addresses applies; "" stands for all.

    A path is closed under every name of its application. A domain is closed with and without www.
    """
    if not place.domain or ("",) in sites(spec):
        return tuple(dict.fromkeys((place.domain, "")))
    if not place.path:
        return _with_www(place.domain)
    other_names = (name for site in sites(spec) if covers(site, place.domain) for name in site)
    return tuple(sorted({place.domain, *other_names}))


def _lies_inside(opening: Place, closed: Place, domains: tuple[str, ...]) -> bool:
    on_same_site = not opening.domain or "" in domains or opening.domain in domains or covers(domains, opening.domain)
    path = unquote_to_bytes(opening.path).decode("latin-1") + "/"
    is_below = re.match(_path_pattern(closed.path, _ANY_SCRIPT), path, re.IGNORECASE | re.ASCII)
    return on_same_site and bool(is_below) and opening.rank < closed.rank


def find_guards(spec: Spec, rules: Mapping[str, Any]) -> list[Guard]:
    """Return the rules of `passwords` or `allow` that close a place."""
    all_openings = [Place.parse(text) for text in sorted(rules) if is_opening(rules[text])]
    guards = []
    for text in sorted(text for text in rules if not is_opening(rules[text])):
        written = Place.parse(text)
        place, domains = replace(written, path=_shortest_form(written.path)), guarded_domains(spec, written)
        openings = tuple(opening for opening in all_openings if _lies_inside(opening, place, domains))
        guards.append(Guard(text, place, rules[text], domains, openings))
    return guards


def _password_patterns(guards: list[Guard]) -> list[tuple[int, str, str]]:
    """Return a guard's number and two patterns for each of its domains. The first pattern that matches decides."""

    def rank(entry: tuple[int, Guard, str]) -> tuple[object, ...]:
        _, guard, domain = entry
        length, *specificity = guard.place.rank
        # Two names of one application may each have a password of their own.
        is_other_name = not domain or domain != guard.place.domain
        return length, Place.parse(guard.text).rank[0], is_other_name, *specificity

    entries = ((number, guard, domain) for number, guard in enumerate(guards, 1) for domain in guard.domains)
    return [
        (number, guard.pattern(domain, _INDEX_SCRIPT), guard.script_pattern(domain))
        for number, guard, domain in sorted(entries, key=rank)
    ]


def template_values(spec: Spec, options: RuleOptions, applications: Mapping[str, HttpTerms]) -> dict[str, object]:
    """Return the values of `access.conf.j2`."""
    password_guards, address_guards = find_guards(spec, options.passwords), find_guards(spec, options.allow)
    with_metrics = {name: terms for name, terms in applications.items() if terms.private_path}
    guards_of_paths = (each for each in (*password_guards, *address_guards) if each.place.path or each.openings)
    domains = {domain for guard in guards_of_paths for domain in guard.domains}
    domains |= {domain for terms in with_metrics.values() for domain in terms.domains or ("",)}
    return {
        "password_guards": password_guards,
        "password_patterns": _password_patterns(password_guards),
        "password_path": password_path,
        "address_guards": address_guards,
        "private_paths": [
            f"^{host_pattern(name)}{_path_pattern(_shortest_form(terms.private_path), _ANY_SCRIPT)}"
            for name, terms in with_metrics.items()
        ],
        "hosts_with_closed_paths": [f"^{host_pattern(domain)}$" for domain in sorted(domains)],
        "path_max_bytes": PATH_MAX_BYTES,
        "guess_interval_s": GUESS_INTERVAL_S,
        "guesses_at_once": GUESSES_AT_ONCE,
    }


def password_path(name: str) -> str:
    """Return where the servers keep an htpasswd file. It depends on no other rule, so a reload mixes up none."""
    return f"/etc/nginx/passwords-{sha256(name.encode()).hexdigest()[:12]}"


def check_access(spec: Spec, layer: Layer, options: RuleOptions) -> Iterator[Problem]:
    """Refuse paths that are too long for nginx, and openings that lie in nothing closed."""
    for option, rules in (("passwords", options.passwords), ("allow", options.allow)):
        guards, path = find_guards(spec, rules), ("layers", layer.name, option)
        for guard in guards:
            if max(len(guard.script_pattern(domain)) for domain in guard.domains) > WORD_MAX:
                hint = "close a folder above it"
                yield Problem((*path, guard.text), "this path is too long for a rule", hint, on_key=True)
        used_openings = {opening for guard in guards for opening in guard.openings}
        for text in rules:
            if is_opening(rules[text]) and Place.parse(text) not in used_openings:
                message = f"{text} is opened, but no rule of `{option}` closes a place around it"
                yield Problem((*path, text), message, "remove this line, or correct its path", on_key=True)


def find_open_names(spec: Spec, layer: Layer, options: RuleOptions) -> Iterator[Finding]:
    """Report a domain that is closed while its application is open under another name."""
    redirected = {place.domain for place in map(Place.parse, options.redirects) if place.is_tree and not place.path}
    guards = (*find_guards(spec, options.passwords), *find_guards(spec, options.allow))
    closed = {domain for guard in guards if not guard.place.path for domain in guard.domains}
    for site in sites(spec) if "" not in closed else ():
        open_names = [name for name in site if not covers(closed | redirected, name)]
        if open_names and (closed_name := next((name for name in site if name in closed), "")):
            message = f"{closed_name} is closed, but the same application is open at {', '.join(open_names)}"
            yield Finding(message, f"layers.{layer.name}", "unless that is intended, add a rule for each name")


def find_closed_forms(spec: Spec, layer: Layer, options: RuleOptions) -> Iterator[Finding]:
    """Report a rule for WordPress's dashboard that also closes the script to which visitors send forms."""
    for option, rules, word in (("passwords", options.passwords, "false"), ("allow", options.allow, "anybody")):
        for guard in find_guards(spec, rules):
            is_opened = any(opening.path.endswith(_WORDPRESS_FORMS) for opening in guard.openings)
            if guard.place.path.endswith(_WORDPRESS_ADMIN) and not is_opened:
                forms = guard.place.path.removesuffix(_WORDPRESS_ADMIN) + _WORDPRESS_FORMS
                message = f"{guard.text} also closes {forms}, which WordPress uses for visitors' forms and carts"
                yield Finding(message, f"layers.{layer.name}.{option}", f"add `{guard.place.domain}{forms}: {word}`")


def check_password_file(layer: Layer, place: str, text: str) -> Iterator[Problem]:
    """Refuse a file without logins, or with a line that is not a name and a salted hash."""
    lines = {number: line for number, line in enumerate(text.splitlines(), 1) if line.strip() and line[0] != "#"}
    wrong_numbers = [number for number, line in lines.items() if not _HTPASSWD_LINE.fullmatch(line)]
    if wrong_numbers or not lines:
        fault = f"line {wrong_numbers[0]} is not NAME:HASH" if wrong_numbers else "it has no login"
        hint = 'add a login with: echo "anna:$(openssl passwd -6)" >> FILE'
        yield Problem(("layers", layer.name, "passwords", place), f"the password file of {place}: {fault}", hint)
