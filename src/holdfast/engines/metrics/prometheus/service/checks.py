"""Request the URLs of the option `checks` through the cluster's own edge."""

import time
from collections.abc import Sequence
from dataclasses import dataclass
from urllib.parse import urlsplit

from holdfast.common.grouping import group_by_key
from holdfast.core.contract.hooks.traffic import (
    BUSY_MODE,
    CHECK_AGENT,
    CLIENT_CLOSED,
    LASTING_S,
    CheckResults,
    Harm,
    Problem,
)
from holdfast.host import commands, peers

TIMEOUT_S, CONNECT_TIMEOUT_S = 10, 2
MAX_REDIRECTS, MAX_BODY = 10, "4M"
# curl's exit codes. An answer that is merely too large has been served.
_TIMED_OUT, _TOO_MANY_REDIRECTS, _TOO_LARGE = 28, 47, 63
_REPORT = r"%{stderr}%{time_connect}\n%{http_code}\n%header{x-holdfast-mode}\n%{errormsg}"


@dataclass(frozen=True, slots=True)
class UrlCheck:
    """A `Check` of `core/contract/hooks/monitoring.py`, and the application that serves its URL."""

    application: str
    url: str
    status: int | None = None
    contains: str = ""


class Checker:
    """Runs the checks, and remembers since when each one fails. ``entrances`` are addresses of the edge."""

    def __init__(self, checks: Sequence[UrlCheck], entrances: Sequence[str]) -> None:
        self._checks, self._entrances = checks, entrances
        # The time of the first failure, and the number of failures since.
        self._failing: dict[UrlCheck, tuple[float, int]] = {}
        self._problems: dict[UrlCheck, Problem] = {}

    def run(self) -> CheckResults:
        """Return the checks that fail now, and did so the last time too. One that is turned away stays as it was."""
        now_s, by_key = time.time(), {str(index): check for index, check in enumerate(self._checks)}
        results, _ = peers.query_peers(by_key, lambda key: find_failure(by_key[key], self._entrances))
        failures = {by_key[key]: result for key, result in results.items() if result and result[0]}
        turned_away = [by_key[key] for key, result in results.items() if result is None]
        earlier = self._failing
        self._failing = {check: earlier[check] for check in turned_away if check in earlier}
        self._problems = {check: self._problems[check] for check in turned_away if check in self._problems}
        for check, (reason, status) in failures.items():
            since_s, count = earlier.get(check, (now_s, 0))
            self._failing[check] = since_s, count + 1
            # The query may hold a key, and the problem is sent to chat services.
            url, age_s = check.url.partition("?")[0], now_s - since_s
            # A single failure is no problem yet.
            if count:
                self._problems[check] = Problem(
                    Harm.CHECK,
                    url,
                    reason,
                    age_s,
                    is_lasting=age_s >= LASTING_S,
                    count=count + 1,
                    statuses=(str(status),) if status else (),
                    example_url=url,
                )
        problems = ((check.application, problem) for check, problem in self._problems.items())
        return CheckResults(now_s, {name: tuple(group) for name, group in group_by_key(problems).items()})


def find_failure(check: UrlCheck, entrances: Sequence[str]) -> tuple[str, int] | None:
    """Return what is wrong with the answer of the first entrance that accepts a connection; "" if nothing is.

    The second value is the status that the edge has logged, if that shows the failure; otherwise 0. Returns None
    if the request was turned away, which says nothing about the page.
    """
    for address in entrances:
        result = commands.run(_curl_argv(check, address), TIMEOUT_S + 5).as_text()
        if result.stderr.count("\n") < 3:
            return f"curl has failed with exit code {result.exit_code}", 0
        connect_s, status, mode, error = result.stderr.split("\n", 3)
        if not float(connect_s):
            continue
        if mode == BUSY_MODE:
            return None
        if mode:
            # The owner has closed the site, for example for maintenance.
            return "", 0
        if result.exit_code == _TOO_MANY_REDIRECTS:
            return "it redirects in a loop", 302
        if result.exit_code not in (0, _TOO_LARGE):
            # curl's message has the milliseconds, and each new text is a new series.
            is_late = result.exit_code == _TIMED_OUT
            return (f"it does not answer within {TIMEOUT_S} s", CLIENT_CLOSED) if is_late else (error, 0)
        if not status.startswith(str(check.status or 2)):
            expected = f" instead of {check.status}" if check.status else ""
            return f"it answers {status}{expected}", int(status) if int(status) >= 400 else 0
        return "" if check.contains in result.stdout else f"its answer lacks the text {check.contains!r}", 0
    return f"nothing accepts connections at {', '.join(entrances)}", 0


def _curl_argv(check: UrlCheck, address: str) -> tuple[str, ...]:
    expects_redirect = check.status is not None and check.status // 100 == 3
    return (
        *("curl", "--disable", "--silent", "--noproxy", "*", "--user-agent", CHECK_AGENT, "--write-out", _REPORT),
        # Every connection goes to the edge's ports, wherever an application redirects to.
        *("--connect-to", f":80:{address}:80", "--connect-to", f"::{address}:{urlsplit(check.url).port or 443}"),
        # The expiry of the certificate is judged elsewhere.
        *("--insecure", "--proto", "=http,https"),
        *("--connect-timeout", str(CONNECT_TIMEOUT_S), "--max-time", str(TIMEOUT_S), "--max-filesize", MAX_BODY),
        # A site may redirect until its cookie comes back.
        *(() if expects_redirect else ("--location", "--max-redirs", str(MAX_REDIRECTS), "--cookie", "")),
        *("--url", check.url),
    )
