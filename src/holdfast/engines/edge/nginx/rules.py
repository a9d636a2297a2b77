"""Turn redirects and header rules into patterns for nginx, and validate them.

The patterns match the host name followed by the path as the client sent it. nginx's normalised path would not do: it
takes /account/..%2Fstatic for /static, whose headers could let a CDN keep a customer's page.
"""

import re
from collections.abc import Iterator
from dataclasses import dataclass
from urllib.parse import unquote_to_bytes

from holdfast.common.domains import covers, requestable_names
from holdfast.config.spec import Layer, Problem, Spec
from holdfast.core.contract.parts import escape_marks
from holdfast.engines.edge.nginx.access import sites
from holdfast.engines.edge.nginx.places import WORD_MAX, Place, RuleOptions, host_pattern


@dataclass(frozen=True, slots=True)
class Redirect:
    """A redirect. ``scheme`` and ``host`` are "" if they stay. With ``keeps_rest``, the group `rest` is appended."""

    pattern: str
    scheme: str
    host: str
    path: str
    keeps_rest: bool
    query: str
    fragment: str

    @property
    def location(self) -> str:
        """The target, as a text with nginx's variables. The visitor's query follows the target's own."""
        path = nginx_text(self.path) + ("$rest" if self.keeps_rest else "")
        query = f"?{nginx_text(self.query)}$and_args" if self.query else "$is_args$args"
        fragment = f"#{nginx_text(self.fragment)}" if self.fragment else ""
        return f"{self.scheme or '$redirect_scheme'}://{self.host or '$host'}{path}{query}{fragment}"


def nginx_text(text: str) -> str:
    """Escape a text for use between double quotes. nginx has no escape for $, so a variable holds that character."""
    return escape_marks(text.replace("\\", "\\\\").replace('"', '\\"').replace("$", "${dollar}"))


def _spellings(text: str) -> str:
    """Return the pattern of a path segment in which any character may be percent-encoded."""
    return "".join(f"(?:\\x{byte:02x}|%(?i:{byte:02x}))" for byte in unquote_to_bytes(text))


def _path_pattern(path: str, separator: str = "/++") -> str:
    return "".join(f"{separator}{_spellings(segment)}" for segment in path.split("/")[1:])


def _header_pattern(place: Place) -> str:
    """Return a pattern, for use without regard to case, of the URLs that get a place's headers."""
    # Of PHP's scripts only index.php is skipped: /account.php/static is the account's page.
    path = _path_pattern(place.path, r"(?:/++|%2f)(?:index\.php/?)?")
    return f"{host_pattern(place.domain)}{path}(?:[/;#]|%2f|$)"


def _make_redirect(place: Place, target: str) -> Redirect:
    target, _, fragment = target.partition("#")
    target, _, query = target.partition("?")
    scheme, _, rest = target.partition("://") if re.match("https?://", target) else ("", "", target)
    host, slash, path = rest.partition("/")
    keeps_rest = not slash or target.endswith("/*")
    below = "(?P<rest>(?:/.*)?)" if place.is_tree else "(?P<rest>)/*+"
    pattern = f"^{host_pattern(place.domain)}{_path_pattern(place.path)}{below}$"
    return Redirect(pattern, scheme, host.lower(), (slash + path).removesuffix("/*"), keeps_rest, query, fragment)


def _redirects(options: RuleOptions) -> list[Redirect]:
    def rank(text: str) -> tuple[object, ...]:
        # A page comes before the tree of the same path, whatever their domains are.
        place = Place.parse(text)
        return place.rank[0], place.is_tree, place.rank, text

    return [
        _make_redirect(Place.parse(text), options.redirects[text]) for text in sorted(options.redirects, key=rank)
    ]


def template_values(options: RuleOptions) -> dict[str, object]:
    """Return the values of `rules.conf.j2`. In each list of patterns, the first one that matches decides."""
    headers: dict[str, list[tuple[str, str]]] = {}
    for text in sorted(options.headers, key=lambda text: (Place.parse(text).rank, text)):
        for name, value in sorted(options.headers[text].items()):
            headers.setdefault(name.title(), []).append((_header_pattern(Place.parse(text)), nginx_text(value)))
    return {"redirects": _redirects(options), "header_rules": headers}


def check_rules(spec: Spec, layer: Layer, options: RuleOptions) -> Iterator[Problem]:
    """Refuse rules for unknown domains, texts that are too long for nginx, and redirects that never end."""
    for option in ("passwords", "allow", "headers"):
        for text in getattr(options, option):
            domain, path = Place.parse(text).domain, ("layers", layer.name, option, text)
            if domain and ("",) not in sites(spec) and not covers(spec.domains, domain):
                hint = f"write one of {', '.join(spec.domains)}; or only a path, which begins with /"
                yield Problem(path, f"no application has the domain {domain}", hint, on_key=True)
            if option == "headers" and len(_header_pattern(Place.parse(text))) > WORD_MAX:
                yield Problem(path, "this path is too long for a rule", "name a folder above it", on_key=True)
    texts: dict[tuple[str, ...], str] = {("redirects", text): target for text, target in options.redirects.items()}
    texts |= {("headers", text, name): each[name] for text, each in options.headers.items() for name in each}
    for keys, text in texts.items():
        if len(nginx_text(text)) > WORD_MAX:
            hint = 'shorten it: each $ counts nine times, and each " or \\ twice'
            yield Problem(("layers", layer.name, *keys), "this text is too long for a rule", hint)
    redirects = _redirects(options)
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
        path = redirect.path + (match["rest"] if redirect.keeps_rest else "")
        url = (redirect.host or url.partition("/")[0]) + (path or "/")
    return True
