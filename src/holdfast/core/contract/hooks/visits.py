"""Which URLs Holdfast may request from an application directly, as the replay and the diagnosis do.

Visitors choose those URLs, by their requests and by redirects of their own making, and no edge is in between. So this
refuses whatever the edge may refuse. A URL that is refused in doubt is only not looked at.

Servers import this module, so it uses only the standard library.
"""

import re
from collections.abc import Sequence
from fnmatch import fnmatchcase
from urllib.parse import unquote

# A domain or "" for all, and a path without a slash at its end.
Place = Sequence[str]
# A place that the edge closes, followed by the longer ones that it opens again; see `core/contract/guards.py`.
Guard = Sequence[Place]

# A GET should change nothing, but URLs with these words often do, or have a short token.
_ACTION = re.compile(
    r"(?<![a-z])(activate|cancel|confirm|cron|delete|invite|log-?out|purge|remove|sign-?out|unsubscribe|verify)(?![a-z])",
    re.IGNORECASE,
)
_PLAIN_HOST = re.compile(r"([\w-]+(?:\.[\w-]+)*)(:\d+)?", re.ASCII)
# A decoded path that all frameworks split alike: none of its segments is empty, or begins or ends oddly.
_PLAIN_PATH = re.compile(r"(/(?![. ])[\w.~!$&'()*+,=:@ -]++(?<![. ]))*+/?")


def may_visit(page: str, guards: Sequence[Guard] = ()) -> bool:
    """Return whether a page, such as "example.org/cart?step=2", names no action and lies behind no guard."""
    host, _, rest = page.partition("/")
    decoded = unquote(unquote(rest))
    if _ACTION.search(decoded) or unquote(decoded) != decoded:
        return False
    if not guards:
        return True
    path = "/" + rest.partition("?")[0]
    plain_host = _PLAIN_HOST.fullmatch(host.lower())
    return bool(plain_host and not any(_is_closed(guard, plain_host[1], path) for guard in guards))


def _is_closed(guard: Guard, domain: str, path: str) -> bool:
    (closed_domain, closed_path), *openings = guard
    if closed_domain and not any(fnmatchcase(name, closed_domain) for name in (domain, domain.removeprefix("www."))):
        return False
    if not _PLAIN_PATH.fullmatch(unquote(path)):
        return True
    # Any spelling closes, but only the rule's own opens.
    is_opened = any(name in ("", domain) and f"{path}/".startswith(f"{start}/") for name, start in openings)
    return not is_opened and _may_lead_below(unquote(path).casefold(), unquote(closed_path).casefold())


def _may_lead_below(path: str, closed_path: str) -> bool:
    """Return whether an application may take a plain path for ``closed_path``, or for something below it."""
    # Servers find /a.html at /a too.
    remaining = re.sub(r"(/index)?\.(html|php)$", "", closed_path).split("/")[1:]
    # Symfony needs no slash after the name of its script.
    for segment in re.sub(r"\.php(?=[^/])", ".php/", path).split("/")[1:]:
        # /admin.json counts as /admin, but /administration does not.
        if remaining and re.match(re.escape(remaining[0]) + r"(?![a-z0-9_-])", segment):
            del remaining[0]
        # PHP's frameworks ignore their /index.php, also in a folder.
        elif not segment.endswith(".php"):
            break
    return not remaining
