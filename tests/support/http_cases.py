"""Requests and responses that RFC 9110 and 9111 allow, for the applications in tests/data/reflector*."""

import json
from base64 import urlsafe_b64encode
from dataclasses import dataclass, field

PAST, FUTURE = "Sat, 01 Jan 2000 00:00:00 GMT", "Fri, 01 Jan 2100 00:00:00 GMT"
TEXT, JSON, HTML = (("Content-Type", kind) for kind in ("text/plain", "application/json", "text/html"))
PUBLIC, STRONG, WEAK = ("Cache-Control", "public, max-age=600"), ("ETag", '"v1"'), ("ETag", 'W/"v1"')
# Enough for compression.
LARGE = 300


@dataclass(frozen=True)
class Case:
    """A request, and in ``answer`` the recipe for its response. A browser would load it as ``destination``."""

    path: str = "/"
    method: str = "GET"
    headers: tuple[str, ...] = ()
    body_bytes: int | None = None
    answer: dict = field(default_factory=dict)
    destination: str = "document"

    def target(self, salt=""):
        recipe = urlsafe_b64encode(json.dumps(self.answer).encode()).decode()
        return f"{self.path}{'&' if '?' in self.path else '?'}r={recipe}&s={salt}"


def asking(*headers, **options):
    return Case(headers=headers, **options)


def answering(*fields, status=200, tens=LARGE, **options):
    return Case(answer={"status": status, "headers": fields, "tens": tens}, **options)


def methods():
    """RFC 9110, section 9; and WebDAV."""
    for method in ("GET", "HEAD", "OPTIONS", "DELETE", "PURGE", "MKCOL", "M-SEARCH"):
        yield Case(method=method)
    for method in ("POST", "PUT", "PATCH", "DELETE", "GET", "PROPFIND", "REPORT", "QUERY"):
        yield Case(method=method, body_bytes=100, destination="empty")
    yield Case("/app.js", "HEAD", destination="script")


def targets():
    """Section 4."""
    paths = (
        "/a%2Fb",
        "/a//b",
        "/a/./b",
        "/a/../b",
        "/a%20b",
        "/a+b",
        "/caf%C3%A9",
        "/caf%c3%a9",
        "/%7Euser",
        "/a;v=1",
    )
    paths += ("/a:b@c", "/100%25", "/a%252F", "/%FF", "/a%3Fb", "/a%23b", "/A/B/", "/a.", "/.well-known/x", "/a%5Cb")
    queries = ("a=1&a=2", "a[]=1", "a=%00", "a=b+c", "a=%zz", "a=1;b=2", "a=http://x/?y", "a=" + "x" * 16000, "a={|}")
    yield from map(Case, (*paths, *(f"/search?{query}" for query in queries)))
    yield Case("/a%2Fb.png", destination="image")


def request_headers():
    """Sections 5, 10, 11 and 12."""
    lines = ("api_key: sesame", "X.Trace: 1", "X-Empty;", "X-Text: a  b\tc", "X-Name: Zoë", 'X-Quoted: "a,\\"b"')
    lines += ("Authorization: Bearer a.b.c", "Proxy-Authorization: Basic YTpi", "Accept-Language: de, en;q=0.5")
    lines += ("Cookie: a=1; b=2", "Cookie: a=" + "x" * 20000, "Origin: https://other.example", "Via: 1.1 fred")
    lines += ("Referer: https://other.example/?a", "From: a@other.example", "Max-Forwards: 3", "X-Request-ID: abc-1")
    lines += ("Idempotency-Key: 1", "Prefer: return=minimal", "Accept-Charset: utf-8", "Pragma: no-cache", "DNT: 1")
    yield from map(asking, lines)
    yield asking("X-Twice: 1", "X-Twice: 2")
    yield asking(*(f"X-Field-{number}: 1" for number in range(80)))
    for destination, path in (("image", "/a.png"), ("script", "/a.js"), ("font", "/a.woff2")):
        yield asking("api_key: sesame", "Save-Data: on", "Cookie: a=1", path=path, destination=destination)


def bodies():
    """Sections 6 and 8."""
    for size in (0, 1, 70_000, 3_000_000):
        yield Case(method="POST", body_bytes=size)
    for line in ("Transfer-Encoding: chunked", "Expect: 100-continue", "Content-Encoding: gzip"):
        yield asking(line, method="PUT", body_bytes=200_000, destination="empty")
    yield asking("Content-Range: bytes 0-9/20", method="PUT", body_bytes=10, destination="empty")
    for tens in (0, 300_000):
        yield answering(JSON, tens=tens)
    yield Case(answer={"headers": [HTML], "pieces": [0, 0, 0], "tens": LARGE})


def statuses():
    """Section 15, with the codes that the edge uses for its own purposes."""
    for status in (
        201,
        202,
        204,
        226,
        400,
        403,
        404,
        409,
        410,
        413,
        418,
        419,
        422,
        425,
        429,
        451,
        500,
        502,
        503,
        504,
    ):
        yield answering(JSON, ("Retry-After", "5"), status=status)
    for status in (401, 404, 502, 503):
        yield answering(JSON, status=status, path="/a.js", destination="script")
        yield answering(JSON, status=status, path="/a.png", destination="image")
    for status, location in ((301, "/b"), (302, "../b?c#d"), (303, "http://balancer/b"), (308, "myapp://done")):
        yield answering(("Location", location), status=status)


def response_headers():
    """Sections 8, 10 and 11, and RFC 9111."""
    yield answering(HTML, ("Set-Cookie", "a=1; Path=/; Secure"), ("Set-Cookie", f"b=2; Expires={FUTURE}"))
    yield answering(TEXT, ("WWW-Authenticate", 'Basic realm="a"'), ("WWW-Authenticate", "Bearer"), status=401)
    yield answering(TEXT, ("Content-Disposition", "attachment; filename*=UTF-8''Zo%C3%AB.txt"))
    yield answering(TEXT, ("total_count", "7"), ("X-Empty", ""), ("Link", "</a>; rel=next, </b>; rel=last"))
    yield answering(("Content-Type", "text/plain; charset=ISO-8859-1"), ("Content-Language", "de"))
    yield answering(TEXT, ("Allow", "GET, HEAD"), status=405)
    yield answering(TEXT, ("Content-Encoding", "x-own"), ("Vary", "Accept-Encoding, Cookie"))
    yield answering(TEXT, ("Refresh", "1; url=http://balancer/b"), ("Content-Location", "/b"), ("Age", "5"))
    yield answering(JSON, ("Cache-Control", "no-transform"))
    yield answering(JSON, ("Content-Digest", "sha-256=:AAAA:"))
    yield answering(("Content-Type", "text/css"), ("Cache-Control", "public, no-transform"), destination="style")
    yield answering(
        ("Content-Type", "image/png"), PUBLIC, ("Expires", FUTURE), ("Vary", "Accept"), destination="image"
    )
    yield answering()


def conditions():
    """Sections 13 and 14, with the application's own logic and with its web server's."""
    lines = ('If-None-Match: "v1"', 'If-None-Match: "v0"', 'If-Match: "v1"', 'If-Match: "v0"', "Range: bytes=0-9")
    for destination, path in (("empty", "/item"), ("image", "/a.png"), ("script", "/a.js")):
        for line in lines:
            yield answering(JSON, STRONG, PUBLIC, path=path, headers=(line,), destination=destination)
    yield answering(JSON, WEAK, headers=('If-Match: W/"v1"',), method="PUT", body_bytes=1, destination="empty")
    yield answering(TEXT, ("Content-Range", "bytes 0-2999/9000"), status=206, headers=("Range: bytes=0-2999",))
    ranges = ("0-9", "-5", "5000-", "999999-")
    dates = (f"If-{name}-Since: {date}" for name in ("Modified", "Unmodified") for date in (PAST, FUTURE))
    for line in (
        *(f"Range: bytes={each}" for each in ranges),
        *dates,
        'If-None-Match: "v0"',
        "Cache-Control: no-cache",
    ):
        yield asking(line, path="/static/site.css", destination="style")
    yield asking("Range: bytes=0-9", f"If-Range: {PAST}", path="/static/site.css", destination="style")
    yield asking("If-None-Match: *", path="/static/logo.svg")
    yield Case("/static/site.css", destination="style")
    yield Case("/static/logo.svg", destination="image")


CASES = [
    case
    for group in (methods, targets, request_headers, bodies, statuses, response_headers, conditions)
    for case in group()
]
