"""The options that set rules at the edge. Each is keyed by a *place*: a domain, a path, or a domain with a path."""

import re
from dataclasses import dataclass
from typing import Annotated, Literal, Self
from urllib.parse import unquote_to_bytes

from pydantic import AfterValidator, Field

from holdfast.config.fields import FieldError, Network, Section, Text, check_app_domain, matching, quote_input
from holdfast.core.contract.guards import split_place

_PATH = r"(/(?!\.\.?(/|$))([\w.~!$&'()+,=:@-]|%[0-9A-Fa-f]{2})+)*(/|/\*)?"
# nginx reads no word of more than 4096 characters. This leaves room for what templates add.
WORD_MAX = 3700
# Each character becomes a pattern of its spellings, which must fit into a word.
_PATH_MAX = 150
_TARGET = r"((https?://)?[A-Za-z0-9-]+(\.[A-Za-z0-9-]+)+(:[0-9]+)?|(?=/(?!/)))(/[!-~]{0,1000})?"
# These describe one response or its connection, or steer the edge itself.
_FIXED_HEADERS = re.compile(
    r"connection|content-(encoding|length|range|type)|date|etag|keep-alive|last-modified|location|server|set-cookie"
    r"|strict-transport-security|transfer-encoding|upgrade|www-authenticate|x-(accel|holdfast)-.*"
)


@dataclass(frozen=True, slots=True)
class Place:
    """Where a rule applies.

    - ``domain``: "" for every site.
    - ``path``: without a slash at its end.
    - ``is_tree``: whether it was written without a path, or with ``/*`` at its end.
    """

    domain: str
    path: str
    is_tree: bool

    @classmethod
    def parse(cls, text: str) -> Self:
        """Split a place as the cluster file has it."""
        return cls(*split_place(text), is_tree="/" not in text or text.endswith("*"))

    @property
    def rank(self) -> tuple[int, bool, bool]:
        """A key that sorts the most specific place first."""
        return -len(unquote_to_bytes(self.path)), not self.domain, "*" in self.domain


def host_pattern(domain: str) -> str:
    """Return the pattern of the host names that a place's domain stands for."""
    return re.escape(domain).replace(r"\*", "[^./]++") if domain else "[^/]*+"


def _check_place(text: str) -> str:
    domain, slash, path = text.partition("/")
    if "://" in text:
        raise FieldError("must have no scheme: a rule applies to HTTP and HTTPS", f"write {text.partition('://')[2]}")
    if domain or not slash:
        check_app_domain(domain)
    if len(path) > _PATH_MAX or not re.fullmatch(_PATH, slash + path, re.ASCII):
        hint = f"a path has at most {_PATH_MAX} characters, no query, and * only at its end; percent-encode the rest"
        raise FieldError(
            f"must be a place such as example.org, /admin or example.org/admin, not {quote_input(text)}", hint
        )
    return text


def _check_target(text: str) -> str:
    if not re.fullmatch(_TARGET, text) or "*" in re.sub(r"^([^?#]*)/\*(?=[?#]|$)", r"\1", text):
        examples = "/new, example.org, or https://example.org/new/*"
        raise FieldError(f"must be a target such as {examples}, not {quote_input(text)}", "percent-encode spaces")
    return text


def _check_header_name(name: str) -> str:
    if not re.fullmatch("[A-Za-z][A-Za-z0-9-]{0,39}", name):
        raise FieldError(f"must be a header's name, such as X-Frame-Options, not {quote_input(name)}")
    if _FIXED_HEADERS.fullmatch(name.lower()):
        hint = "use `hsts_days`" if name.lower().startswith("strict") else "leave it to the application"
        raise FieldError(f"must not be {name}: a rule cannot set this header", hint)
    return name


PlaceText = Annotated[str, AfterValidator(_check_place)]
Target = Annotated[str, AfterValidator(_check_target)]
HeaderName = Annotated[str, AfterValidator(_check_header_name)]
HeaderValue = Annotated[Text, matching("[ -~]{0,3000}", "one line of at most 3000 ASCII characters")]


class RuleOptions(Section):
    """Redirects, access and response headers."""

    redirects: dict[PlaceText, Target] = Field(
        default_factory=dict,
        description="Permanent redirects: `{www.example.org: example.org, /old: /new, /blog/*: /news/*}`.",
    )
    passwords: dict[PlaceText, Annotated[str, Field(min_length=1)] | Literal[False]] = Field(
        default_factory=dict,
        description="Asks for a login from an htpasswd file beside this file: `{example.org/admin: team.htpasswd}`. "
        "`false` opens a longer path again.",
    )
    allow: dict[PlaceText, Annotated[tuple[Network, ...], Field(min_length=1)] | Literal["anybody"]] = Field(
        default_factory=dict,
        description="The only addresses that may visit a site or a path: `{example.org/admin: [203.0.113.0/24]}`. "
        "`anybody` opens a longer path again.",
    )
    headers: dict[PlaceText, dict[HeaderName, HeaderValue]] = Field(
        default_factory=dict,
        description="Response headers, which replace the application's: `{example.org: {X-Frame-Options: DENY}}`. An "
        "empty value removes the header.",
    )

    @property
    def password_files(self) -> dict[str, str]:
        """The names of the htpasswd files, by place."""
        return {place: name for place, name in self.passwords.items() if name}
