"""Find out why an application redirects or refuses visitors: request their URLs again, and look at its files.

Only the application's own socket is contacted, wherever it redirects to, and only for URLs that `may_visit` allows.
"""

import os
import pwd
import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Any
from urllib.parse import unquote, urljoin, urlsplit

from holdfast.core.contract.hooks.visits import Guard, may_visit
from holdfast.engines.app.htaccess import Line, parse_directives
from holdfast.host.activity import unit_processes
from holdfast.host.collectors import request_http
from holdfast.host.errors import HostError

Data = dict[str, Any]
_MAX_REDIRECTS, _MAX_RULE_BYTES = 10, 2**18
_REFUSING = re.compile(r"(?i)(Require\s+(?!all\s+granted)|Deny\s+from)|RewriteRule\s.*[\[,](F|G|R=4\d\d)[,\]]")
_REDIRECTING = re.compile(r"(?i)Redirect|RewriteRule\s.*[\[,]R(=3\d\d)?[,\]]")


def collect(
    urls: Sequence[str],
    home: str,
    domains: Sequence[str],
    address: str,
    port: int,
    files: Data | None,
    guards: Sequence[Guard] = (),
) -> Data:
    """Return the ``visits`` that `read_answers` in `../inspection.py` interprets.

    ``home`` is the application's first page. ``files`` has the ``root`` of its documents, and its ``unit`` and
    ``user``, if Holdfast's web server serves it. ``guards`` are the places that the edge closes.
    """
    visits = []
    # The standby of an application that runs on one host does not listen.
    with suppress(HostError):
        for url in dict.fromkeys(urljoin(home, url) for url in urls):
            visits.append(_visit(url, home, domains, address, port, guards))
    if files and visits and (pids := unit_processes([files["unit"]])):
        # See the files as the web server does: with its mounts, and no more rights. Each collector is a process.
        user = pwd.getpwnam(files["user"])
        os.initgroups(user.pw_name, user.pw_gid)
        os.chroot(f"/proc/{min(pids)}/root")
        os.chdir("/")
        os.setgid(user.pw_gid)
        os.setuid(user.pw_uid)
        for visit in visits:
            path = unquote(urlsplit(visit["chain"][0 if visit["status"] < 400 else -1]).path)
            visit |= examine_files(Path(files["root"]), path.removeprefix(urlsplit(home).path), visit["status"])
    return {"visits": visits}


def _visit(url: str, home: str, domains: Sequence[str], address: str, port: int, guards: Sequence[Guard]) -> Data:
    """Follow a URL's redirects as a browser does, until they end, leave the application, or go round."""
    chain, cookies, own_names = [url], dict[str, str](), (urlsplit(url).netloc, *domains)
    visit = {"chain": chain, "status": 0, "title": "", "ending": "loop"}
    # A site may set a cookie and redirect back once.
    while len(chain) <= _MAX_REDIRECTS and chain.count(chain[-1]) < 3:
        parts = urlsplit(chain[-1])
        if not any(fnmatchcase(parts.netloc.removesuffix(":443"), name.removesuffix(":443")) for name in own_names):
            return visit | {"ending": "other site"}
        if not f"{parts.path}/".startswith(urlsplit(home).path):
            return visit | {"ending": "page"}
        if parts.scheme == "http":
            # The edge does this.
            chain.append(parts._replace(scheme="https").geturl())
            continue
        page = parts.netloc + (parts.path or "/") + (f"?{parts.query}" if parts.query else "")
        if f"https://{page}" != home and not may_visit(page, guards):
            return visit | {"ending": "page"}
        headers = {"Host": parts.netloc, "X-Forwarded-Host": parts.netloc, "X-Forwarded-Proto": "https"}
        headers |= {"Cookie": "; ".join(cookies.values())} if cookies else {}
        response = request_http(f"http://{address}:{port}{page.removeprefix(parts.netloc)}", headers)
        visit["status"] = response["status"]
        if cookie := response["headers"].get("set-cookie"):
            cookies[cookie.partition("=")[0]] = cookie.partition(";")[0]
        if response["status"] // 100 != 3 or "location" not in response["headers"]:
            title = re.search(r"(?i)<title>([^<]+)|^([^<]{1,200})$", response["body"].strip())
            return visit | {"ending": "page", "title": title[1] or title[2] if title else ""}
        chain.append(urljoin(chain[-1], response["headers"]["location"]))
    return visit


def examine_files(root: Path, path: str, status: int) -> Data:
    """Return the `.htaccess` ``rules`` that fit a path and its status, and its ``unreadable`` or ``missing`` part.

    Each rule is its place, its text, and whether it applies without further conditions. The innermost comes first.
    """
    found: Data = {"rules": []}
    names = [name for name in path.split("/") if name not in ("", ".", "..")]
    for depth in range(len(names) + 1):
        current, rest = root.joinpath(*names[:depth]), "/".join(names[depth:])
        if not os.access(current, os.X_OK if os.path.isdir(current) else os.R_OK):  # noqa: PTH112
            return found | {"unreadable" if os.path.exists(current) else "missing": "/".join(names[:depth])}  # noqa: PTH110
        with suppress(OSError):
            if (file := current / ".htaccess").is_file():
                with file.open(errors="replace") as stream:
                    rules = _match_rules(stream.read(_MAX_RULE_BYTES), rest, status)
                place = file.relative_to(root)
                found["rules"][:0] = [(f"{place}:{line.number}", line.text[:100], sure) for line, sure in rules]
    return found


def _match_rules(text: str, path: str, status: int) -> Iterator[tuple[Line, bool]]:
    """Yield each directive that can give ``status`` for a path below its folder, and whether it surely does."""
    previous, name = "", path.rpartition("/")[2]
    for line in parse_directives(text):
        has_condition, previous = previous.lower().startswith("rewritecond"), line.text
        if not (_REDIRECTING if status < 400 else _REFUSING).match(line.text):
            continue
        sections = [section for section in line.sections if not section.lower().startswith("<ifmodule")]
        # Python's patterns are close enough to Apache's.
        with suppress(re.error):
            matches = [_match_section(section, name) for section in sections]
            if line.text.lower().startswith("rewriterule"):
                pattern = line.text.split()[1].strip('"')
                is_match = bool(re.search(pattern.removeprefix("!"), path, re.IGNORECASE)) != pattern.startswith("!")
                matches += [is_match, None if has_condition else True]
            elif not re.match(r"(?i)(Require\s+(all|valid-user|user)|Deny\s+from\s+all)", line.text):
                matches.append(None)
            if False not in matches:
                yield line, all(matches)


def _match_section(section: str, name: str) -> bool | None:
    """Return whether a section applies to a file's name; None if that depends on something else."""
    if not (match := re.fullmatch(r"""(?i)<Files(Match|\s+~)?\s+["']?(.*?)["']?\s*>""", section)):
        return None
    return bool(re.search(match[2], name)) if match[1] else fnmatchcase(name, match[2])
