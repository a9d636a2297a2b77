"""The HTTP headers that every proxy between the edge and an application must treat alike."""

from itertools import product

# Some programs recognise these headers only as spelled here. By default proxies lowercase all header names.
HEADER_SPELLINGS = (
    *("Accept", "Accept-Language", "Authorization", "Connection", "Content-Length", "Content-Type", "Cookie", "Host"),
    *("Origin", "Referer", "Sec-Fetch-Dest", "Sec-Fetch-Mode", "Sec-Fetch-Site", "Upgrade", "User-Agent"),
    *("X-Forwarded-For", "X-Forwarded-Host", "X-Forwarded-Proto", "X-Real-IP", "X-Request-ID"),
    *("Cache-Control", "Content-Disposition", "Location", "Set-Cookie", "WWW-Authenticate"),
)
# The edge sets these headers itself. Frameworks trust them, so a client must not be able to send them.
REPLACED_HEADERS = ("X-Forwarded-For", "X-Forwarded-Host", "X-Forwarded-Proto", "X-Real-IP", "X-Request-ID")
# The edge removes these for the same reason. CGI programs would mistake Proxy for the variable HTTP_PROXY.
REMOVED_HEADERS = (
    *("Forwarded", "X-Forwarded-Port", "X-Forwarded-Prefix", "X-Forwarded-Scheme", "X-Forwarded-Server"),
    *("X-Forwarded-Ssl", "X-Forwarded-Uri", "X-Original-Url", "X-Rewrite-Url", "Proxy"),
)
# No other spelling of these may reach an application.
# gunicorn cuts SCRIPT_NAME off the path, which would lead a visitor around the edge's rules.
RESERVED_HEADERS = (
    *(*REPLACED_HEADERS, *REMOVED_HEADERS),
    *("Content-Length", "Transfer-Encoding", "Script-Name", "Path-Info"),
)
# The cookie that names a visitor's server is this prefix followed by the application's name.
STICKY_COOKIE = "holdfast-server-"
# The balancer's signed cookie, which gives a visitor priority under overload.
PASS_COOKIE = "holdfast_pass"  # noqa: S105


def look_alikes(name: str) -> list[str]:
    """Return the spellings of a header's name with underscores, which many frameworks take for that header."""
    first, *words = name.split("-")
    spellings = (first + "".join(rest) for rest in product(*((f"-{word}", f"_{word}") for word in words)))
    return [spelling for spelling in spellings if spelling != name]
