"""Request pages from the application on this host, as an anonymous visitor's browser would through the edge.

A page is named by its domain and path: "example.org/cart". Only the application's own address is contacted,
wherever a page links or redirects to, and only for pages that `may_visit` allows.
"""

import http.client
import re
import time
from collections import deque
from collections.abc import Sequence
from contextlib import closing, suppress
from dataclasses import asdict, dataclass, replace
from html.parser import HTMLParser
from string import punctuation
from typing import Any
from urllib.parse import quote, urljoin, urlsplit
from uuid import uuid4

from holdfast.core.contract.hooks.visits import Guard, may_visit

REQUEST_TIMEOUT_S = 5.0
# The status of a request that got no response.
NO_ANSWER = 0
_MAX_REDIRECTS, _MAX_BODY_BYTES, _MAX_ASSETS = 10, 128 * 1024, 30
_REDIRECTS = (301, 302, 303, 307, 308)
# A page that failed, or took this long, is requested once more while the replay is young. The better answer counts.
_DOUBTFUL_S, _YOUNG_S = 0.1, 2.0
# An application may rely on what every browser sends and the edge adds. The address is one that nobody has or trusts.
_HEADERS = {
    "User-Agent": "Mozilla/5.0 (compatible; holdfast-replay)",
    "Accept": "text/html,*/*",
    "Accept-Language": "en",
    "X-Forwarded-Proto": "https",
    **dict.fromkeys(("X-Forwarded-For", "X-Real-IP"), "192.0.2.1"),
}
_SCRIPT_OR_STYLE = re.compile(r"[^?]*\.(css|m?js)(\?|$)")


@dataclass(frozen=True, slots=True)
class Answer:
    """The last response to a request, after its redirects.

    ``links`` are the replayed pages that it refers to. ``assets`` are its scripts and styles. ``target`` is
    the page that gave this response, if there was a redirect.
    """

    status: int
    duration_s: float
    is_loop: bool = False
    links: Sequence[str] = ()
    assets: Sequence[str] = ()
    target: str = ""

    @property
    def has_failed(self) -> bool:
        """Whether it is a server error, or no response at all."""
        return self.status == NO_ANSWER or self.status >= 500

    @property
    def is_served(self) -> bool:
        """Whether the visitor got a page, or was sent to another site."""
        return NO_ANSWER < self.status < 400 and not self.is_loop


class _References(HTMLParser):
    """Collects what a page refers to."""

    def __init__(self) -> None:
        super().__init__()
        self.base = ""
        self.links: list[str] = []
        self.assets: list[str] = []

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        attributes = dict(attrs)
        if target := attributes.get("href") or attributes.get("src"):
            if tag == "base":
                self.base = target
            elif tag == "script" or attributes.get("rel") in ("stylesheet", "modulepreload"):
                self.assets.append(target)
            else:
                self.links.append(target)


@dataclass(frozen=True, slots=True)
class _Site:
    """The application's socket, and what the edge sends there: see `collect`."""

    address: str
    port: int
    domains: Sequence[str]
    prefix: str
    other_prefixes: Sequence[str]
    guards: Sequence[Guard] = ()
    home: str = ""

    def allows(self, page: str) -> bool:
        """Return whether a page may be requested. The home page always may, because no visitor has chosen it."""
        return page == self.home or may_visit(page, self.guards)

    def resolve(self, page: str, *references: str) -> str:
        """Return the page to which references lead, one after the other; "" if it is not for the replay."""
        with suppress(ValueError):
            url = f"https://{page}"
            for reference in references:
                url = urljoin(url, reference.strip())
            parts = urlsplit(url)
            path, query = parts.path or "/", f"?{parts.query}" if parts.query else ""
            is_own_domain = parts.scheme in ("http", "https") and parts.netloc in (
                page.partition("/")[0],
                *self.domains,
            )
            is_own_path = f"{path}/".startswith(f"{self.prefix}/")
            if is_own_domain and is_own_path and not any(f"{path}/".startswith(f"{p}/") for p in self.other_prefixes):
                target = parts.netloc + quote(path + query, safe=punctuation, errors="replace")
                return target if self.allows(target) else ""
        return ""

    def request(self, page: str, cookie: str) -> tuple[http.client.HTTPResponse, bytes]:
        """Return a response, and the beginning of its body if it is a web page. Raises OSError, HTTPException."""
        domain, _, path = page.partition("/")
        headers = _HEADERS | {"Host": domain, "X-Forwarded-Host": domain, "X-Request-ID": uuid4().hex}
        headers |= {"Cookie": cookie} if cookie else {}
        with closing(http.client.HTTPConnection(self.address, self.port, timeout=REQUEST_TIMEOUT_S)) as connection:
            connection.request("GET", f"/{path}", headers=headers)
            with connection.getresponse() as response:
                # Anything else may be a download, or a stream that never ends.
                is_html = "html" in response.headers.get("Content-Type", "")
                return response, response.read(_MAX_BODY_BYTES) if is_html else b""

    def visit(self, page: str) -> Answer:
        """Request a page, and follow its redirects within the application."""
        started_s, is_code = time.monotonic(), _SCRIPT_OR_STYLE.match(page)
        visited: set[str] = set()
        cookies: dict[str, str] = {}
        for _ in range(_MAX_REDIRECTS):
            try:
                # Some sites set a cookie and redirect back. That is no loop for a browser, which returns the cookie.
                response, body = self.request(page, "; ".join(cookies.values()) if page in visited else "")
            except (OSError, ValueError, http.client.HTTPException):
                return Answer(NO_ANSWER, time.monotonic() - started_s)
            visited.add(page)
            for header in response.headers.get_all("Set-Cookie", []):
                cookies[header.partition("=")[0]] = header.partition(";")[0]
            location = response.headers.get("Location", "") if response.status in _REDIRECTS else ""
            if not (target := location and self.resolve(page, location)):
                # Many sites answer any unknown path with a web page, which no browser takes for a script or style.
                is_missing = is_code and response.status == 200 and body.lstrip().startswith(b"<")
                status = 404 if is_missing else response.status
                answer = Answer(status, time.monotonic() - started_s, target=page if len(visited) > 1 else "")
                return self._with_references(answer, page, body)
            page = target
        return Answer(response.status, time.monotonic() - started_s, is_loop=True)

    def _with_references(self, answer: Answer, page: str, body: bytes) -> Answer:
        found = _References()
        # The parser raises AssertionError for some malformed declarations.
        with suppress(AssertionError):
            found.feed(body.decode(errors="replace") if answer.is_served else "")
        links, assets = (
            list(filter(None, (self.resolve(page, found.base, target) for target in dict.fromkeys(targets))))
            for targets in (found.links, found.assets)
        )
        return replace(answer, links=links, assets=assets)


def collect(pages: Sequence[str], limit_s: float, asset_limit: int = _MAX_ASSETS, **site: Any) -> dict[str, Any]:
    """Return the fields of the `Answer` for each page and for their assets, as far as ``limit_s`` allows.

    ``site`` has the application's ``address``, ``port`` and ``domains``, the ``prefix`` of its paths, the
    ``other_prefixes`` below it that belong to other applications, the edge's ``guards``, and its ``home`` page.
    """
    application, started_s = _Site(**site), time.monotonic()
    waiting, known = deque(filter(application.allows, pages)), set(pages)
    answers: dict[str, Answer] = {}
    while waiting and time.monotonic() - started_s < limit_s:
        page = waiting.popleft()
        answer = answers[page] = application.visit(page)
        new_assets = [asset for asset in answer.assets if asset not in known][: len(pages) + asset_limit - len(known)]
        known.update(new_assets)
        waiting.extendleft(new_assets)
    for page, answer in answers.items():
        if (answer.has_failed or answer.duration_s >= _DOUBTFUL_S) and time.monotonic() - started_s < _YOUNG_S:
            answers[page] = min(answer, application.visit(page), key=lambda each: (each.has_failed, each.duration_s))
    return {
        "answers": {
            page: asdict(answer) | {"links": [link for link in answer.links if link in pages]}
            for page, answer in answers.items()
        }
    }
