"""Request the URLs of the option `checks` through the cluster's own edge."""

import time
from collections.abc import Sequence
from dataclasses import dataclass

from holdfast.common.grouping import group_by_key
from holdfast.core.contract.hooks.traffic import CHECK_AGENT, LASTING_S, CheckResults, Harm, Problem
from holdfast.host import commands, peers

TIMEOUT_S, CONNECT_TIMEOUT_S = 10, 2
MAX_REDIRECTS, MAX_BODY = 10, "4M"
# curl's exit codes. An answer that is merely too large has been served.
_TOO_MANY_REDIRECTS, _TOO_LARGE = 47, 63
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
        self._failing_since_s: dict[UrlCheck, float] = {}

    def run(self) -> CheckResults:
        """Return the checks that fail now, and did so the last time too."""
        now_s, by_key = time.time(), {str(index): check for index, check in enumerate(self._checks)}
        reasons, _ = peers.query_peers(by_key, lambda key: find_failure(by_key[key], self._entrances))
        failures = {by_key[key]: reason for key, reason in reasons.items() if reason}
        problems = []
        for check, reason in failures.items():
            if check in self._failing_since_s:
                # The query may hold a key, and the problem is sent to chat services.
                url, age_s = check.url.partition("?")[0], now_s - self._failing_since_s[check]
                problem = Problem(Harm.CHECK, url, reason, age_s, is_lasting=age_s >= LASTING_S, example_url=url)
                problems.append((check.application, problem))
        self._failing_since_s = {check: self._failing_since_s.get(check, now_s) for check in failures}
        return CheckResults(now_s, {name: tuple(group) for name, group in group_by_key(problems).items()})


def find_failure(check: UrlCheck, entrances: Sequence[str]) -> str:
    """Return what is wrong with the answer of the first entrance that accepts a connection; "" if nothing is."""
    for address in entrances:
        result = commands.run(_curl_argv(check, address), TIMEOUT_S + 5).as_text()
        if result.stderr.count("\n") < 3:
            return f"curl has failed with exit code {result.exit_code}"
        connect_s, status, mode, error = result.stderr.split("\n", 3)
        if not float(connect_s):
            continue
        if mode:
            # The owner has closed the site, for example for maintenance.
            return ""
        if result.exit_code == _TOO_MANY_REDIRECTS:
            return "it redirects in a loop"
        if result.exit_code not in (0, _TOO_LARGE):
            return error
        if not status.startswith(str(check.status or 2)):
            return f"it answers {status}" + (f" instead of {check.status}" if check.status else "")
        return "" if check.contains in result.stdout else f"its answer lacks the text {check.contains!r}"
    return f"nothing accepts connections at {', '.join(entrances)}"


def _curl_argv(check: UrlCheck, address: str) -> tuple[str, ...]:
    expects_redirect = check.status is not None and check.status // 100 == 3
    return (
        *("curl", "--disable", "--silent", "--noproxy", "*", "--user-agent", CHECK_AGENT, "--write-out", _REPORT),
        # Every connection goes to the edge, also after a redirect. The expiry of its certificate is judged elsewhere.
        *("--connect-to", f"::{address}:", "--insecure", "--proto", "=http,https"),
        *("--connect-timeout", str(CONNECT_TIMEOUT_S), "--max-time", str(TIMEOUT_S), "--max-filesize", MAX_BODY),
        # A site may redirect until its cookie comes back.
        *(() if expects_redirect else ("--location", "--max-redirs", str(MAX_REDIRECTS), "--cookie", "")),
        *("--url", check.url),
    )
