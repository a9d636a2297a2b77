"""Turn the rules at the edge into patterns for nginx, and validate them.

The patterns match the host name followed by the URL as the client sent it. nginx's normalised path would not do: the
application gets the original, and may read it differently.
"""

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from hashlib import sha256
from typing import Any
from urllib.parse import unquote_to_bytes, urlsplit

from holdfast.common.domains import covers, requestable_names
from holdfast.common.finding import Finding
from holdfast.config.spec import Layer, Problem, Spec
from holdfast.core.contract.parts import escape_marks
from holdfast.core.contract.services import ServiceOptions
from holdfast.engines.edge.nginx.places import Place, RuleOptions

# What some frameworks take for a slash.
_SLASH = r"(?:/|\x5c|%(?:25)*+(?:2f|5c))"
# Java's servers ignore a parameter such as ;a=1 in any segment.
_SEPARATOR = rf"(?:(?:;[^/?]*+)?{_SLASH})++"
_DOT = r"(?:\.|%(?:25)*+2e)"
# A segment . or .., with which any path can lead to any other. Browsers never send one.
_DOT_SEGMENT = rf"[^?]*?{_SLASH}{_DOT}{{1,2}}(?:{_SLASH}|[;?#]|%3b|$)"
# nginx reads no word of more than 4096 characters, and a domain comes first.
_PATTERN_MAX = 3600
_HTPASSWD_LINE = re.compile(r"[^:\s]+:\$(apr1|2[aby]|5|6|y)\$[!-9;-~]+(:.*)?")


@dataclass(frozen=True, slots=True)
class Redirect:
    """A redirect. ``scheme`` and ``host`` are "" if they stay. With ``keeps_rest``, the group `rest` is appended."""

    pattern: str
    scheme: str
    host: str
    path: str
    keeps_rest: bool

    @property
    def location(self) -> str:
        """The target, as a text with nginx's variables."""
        rest = "$rest" if self.keeps_rest else ""
        query = "" if re.search("[?#]", self.path) else "$is_args$args"
        return f"{self.scheme or '$redirect_scheme'}://{self.host or '$host'}{nginx_text(self.path)}{rest}{query}"


def nginx_text(text: str) -> str:
    """Escape a text for use between double quotes. nginx has no escape for $, so a variable holds that character."""
    return escape_marks(text.replace("\\", "\\\\").replace('"', '\\"').replace("$", "${dollar}"))


def _host_pattern(domain: str) -> str:
    return re.escape(domain).replace(r"\*", "[^./]+") if domain else "[^/]*+"


def _spellings(text: str) -> str:
    """Return the pattern of a path segment in which any character may be percent-encoded."""
    return "".join(f"(?:\\x{byte:02x}|%(?i:{byte:02x}))" for byte in unquote_to_bytes(text))


def _any_case(text: str) -> str:
    """Return a pattern like that of `_spellings`, but for both cases, and for text that was encoded several times."""
    lower, upper = unquote_to_bytes(text).lower(), unquote_to_bytes(text).upper()
    return "".join(f"(?:\\x{a:02x}|%(?:25)*(?:{a:02x}|{b:02x}))" for a, b in zip(lower, upper, strict=True))


def _path_pattern(place: Place) -> str:
    segments = "".join(f"/+{_spellings(segment)}" for segment in place.path.split("/")[1:])
    return _host_pattern(place.domain) + segments


def _guard_pattern(domain: str, path: str) -> str:
    """Return a pattern, for use without regard to case, of all URLs that an application may take for a path."""
    # Servers find /a.html at /a too.
    segments = re.sub(r"(/index)?\.(html|php)$", "", path).lower().split("/")[1:]
    if not segments:
        return f"^{_host_pattern(domain)}/"
    # Node takes //name for a host, and PHP's frameworks ignore their /index.php, also in a folder.
    script = rf"(?:[^/?]*?{_DOT}{_any_case('php')}{_SEPARATOR})?"
    start = rf"^{_host_pattern(domain)}(?:/{_SLASH}++[^/?]*+)?"
    # /admin.json counts as /admin, but /administration does not.
    return start + "".join(f"{_SEPARATOR}{script}{_any_case(segment)}" for segment in segments) + r"(?![\w-])"


def private_path_patterns(paths: Mapping[str, str]) -> list[str]:
    """Return the patterns of an application's name followed by a URL that may lead to its path in ``paths``."""
    return [
        pattern
        for name, path in paths.items()
        if path
        for pattern in (_guard_pattern(name, path.rstrip("/")), f"^{_host_pattern(name)}(?=/){_DOT_SEGMENT}")
    ]


def _by_rank(rules: Mapping[str, Any]) -> list[tuple[Place, Any]]:
    return sorted(((Place.parse(text), rules[text]) for text in sorted(rules)), key=lambda rule: rule[0].rank)


def _sites(spec: Spec) -> list[tuple[str, ...]]:
    """Return the domains of each application behind the edge; ``("",)`` for one that answers to any name."""
    options = map(ServiceOptions.of, spec.of_kind("app"))
    return [each.domains or ("",) for each in options if not each.clients]


def guarded_domains(spec: Spec, place: Place) -> list[str]:
    """Return the domains on which a password or a list of addresses applies; "" stands for all.

    A path is closed under every name of its application. A domain is closed with and without www.
    """
    if not place.domain or ("",) in _sites(spec):
        return [""]
    if not place.path:
        bare_domain = place.domain.removeprefix("www.")
        return [place.domain] if "*" in place.domain else [bare_domain, f"www.{bare_domain}"]
    return sorted({place.domain, *(name for site in _sites(spec) if covers(site, place.domain) for name in site)})


def _redirects(options: RuleOptions) -> Iterator[Redirect]:
    for place, target in _by_rank(options.redirects):
        scheme, _, rest = target.partition("://") if re.match("https?://", target) else ("", "", target)
        host, slash, path = rest.partition("/")
        keeps_rest = not slash or target.endswith("/*")
        below = "(?P<rest>(?:/[^?]*)?)" if place.is_tree else "(?P<rest>)/*"
        pattern = rf"^{_path_pattern(place)}{below}(?:\?|$)"
        yield Redirect(pattern, scheme, host.lower(), (slash + path).removesuffix("/*"), keeps_rest)


def template_values(spec: Spec, options: RuleOptions) -> dict[str, object]:
    """Return the values of `rules.conf.j2`. In each list of patterns, the first one that matches decides."""

    def guard_patterns(place: Place) -> list[str]:
        return [_guard_pattern(domain, place.path) for domain in guarded_domains(spec, place)]

    guarded_paths = [place for place in map(Place.parse, (*options.passwords, *options.allow)) if place.path]
    domains = sorted({domain for place in guarded_paths for domain in guarded_domains(spec, place)})
    headers: dict[str, list[tuple[str, str]]] = {}
    for place, values in _by_rank(options.headers):
        for name, value in sorted(values.items()):
            headers.setdefault(name.title(), []).append((f"{_path_pattern(place)}(?:[/?]|$)", nginx_text(value)))
    return {
        "redirects": list(_redirects(options)),
        "password_rules": [
            (guard_patterns(place), password_path(name)) for place, name in _by_rank(options.passwords)
        ],
        "address_rules": [(guard_patterns(place), networks) for place, networks in _by_rank(options.allow)],
        "ambiguous_urls": [f"^{_host_pattern(domain)}(?=/){_DOT_SEGMENT}" for domain in domains],
        "header_rules": headers,
    }


def password_path(name: str) -> str:
    """Return where the servers keep an htpasswd file. It depends on no other rule, so a reload mixes up none."""
    return f"/etc/nginx/passwords-{sha256(name.encode()).hexdigest()[:12]}"


def check_rules(spec: Spec, layer: Layer, options: RuleOptions) -> Iterator[Problem]:
    """Refuse rules for unknown domains, which would protect nothing, and redirects that never end."""
    for option in ("passwords", "allow", "headers"):
        for text in getattr(options, option):
            place, path = Place.parse(text), ("layers", layer.name, option, text)
            domain = place.domain
            if option != "headers" and len(_guard_pattern("", place.path)) > _PATTERN_MAX:
                yield Problem(path, "this path is too long for a rule", "close a folder above it", on_key=True)
            if domain and ("",) not in _sites(spec) and not covers(spec.domains, domain):
                hint = f"write one of {', '.join(spec.domains)}; or only a path, which begins with /"
                yield Problem(path, f"no application has the domain {domain}", hint, on_key=True)
    redirects = list(_redirects(options))
    for text in options.redirects:
        place = Place.parse(text)
        hosts = requestable_names([place.domain] if place.domain else spec.domains or ["any"])
        if any(_is_endless(redirects, host + (place.path or "/")) for host in hosts):
            hint = "a target must lie outside what is redirected to it"
            yield Problem(("layers", layer.name, "redirects", text), f"the redirect of {text} never ends", hint)


def _is_endless(redirects: list[Redirect], url: str) -> bool:
    # Browsers give up after 20 redirects.
    for _ in range(20):
        matches = ((each, match) for each in redirects if (match := re.match(each.pattern, url)))
        redirect, match = next(matches, (None, None))
        if not (redirect and match):
            return False
        path = urlsplit(redirect.path).path + (match["rest"] if redirect.keeps_rest else "")
        url = (redirect.host or url.partition("/")[0]) + (path or "/")
    return True


def find_open_names(spec: Spec, layer: Layer, options: RuleOptions) -> Iterator[Finding]:
    """Report a domain that is closed while its application is open under another name."""
    redirected = {place.domain for place in map(Place.parse, options.redirects) if place.is_tree and not place.path}
    places = [place for place in map(Place.parse, (*options.passwords, *options.allow)) if not place.path]
    closed = {domain for place in places for domain in guarded_domains(spec, place)}
    for site in _sites(spec) if "" not in closed else ():
        open_names = [name for name in site if not covers(closed | redirected, name)]
        if open_names and (closed_name := next((name for name in site if name in closed), "")):
            message = f"{closed_name} is closed, but the same application is open at {', '.join(open_names)}"
            yield Finding(message, f"layers.{layer.name}", "unless that is intended, add a rule for each name")


def check_password_file(layer: Layer, place: str, text: str) -> Iterator[Problem]:
    """Refuse a file without logins, or with a line that is not a name and a salted hash."""
    lines = {number: line for number, line in enumerate(text.splitlines(), 1) if line.strip() and line[0] != "#"}
    wrong_numbers = [number for number, line in lines.items() if not _HTPASSWD_LINE.fullmatch(line)]
    if wrong_numbers or not lines:
        fault = f"line {wrong_numbers[0]} is not NAME:HASH" if wrong_numbers else "it has no login"
        hint = 'add a login with: echo "anna:$(openssl passwd -6)" >> FILE'
        yield Problem(("layers", layer.name, "passwords", place), f"the password file of {place}: {fault}", hint)
