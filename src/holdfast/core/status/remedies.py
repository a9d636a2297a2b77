"""Make advice fit the host and the situation. Servers use this module too."""

from collections.abc import Collection

from holdfast.common.text import format_list
from holdfast.core.contract.warnings import DEGRADING_CODES, Code

# The warnings that explain a status that is not healthy, although all members are.
REASON_CODES = DEGRADING_CODES | {Code.STANDBY_SITE_NOT_READY}


def name_host(remedy: str, host: str) -> str:
    """Return a member's remedy with the name of its host, which the readers of probes do not know."""
    return remedy.replace("on that host", f"on {host}")


def advise_on_warning(code: Code) -> str:
    """Return where a warning's remedy is."""
    return f"what to do: holdfast runbook {code.name}"


def has_lost_majority(silent_hosts: Collection[str], other_hosts: Collection[str], has_sites: bool) -> bool:
    """Return whether too few hosts answer to hold an election. Two hosts hold none, and each site has its own."""
    return len(silent_hosts) >= max(len(other_hosts), 2) and not (has_sites and other_hosts)


def advise_on_silent_hosts(silent_hosts: Collection[str], other_hosts: Collection[str], has_sites: bool) -> str:
    """Return what to do about the hosts that do not answer, given those that do."""
    names = format_list(sorted(silent_hosts))
    check = f"check the power and the network of {names}"
    if not other_hosts:
        return f"no host answers, so check this computer's network first; then {check}"
    if has_sites and len(silent_hosts) > 1:
        return f"{check}; if the site in charge is lost: holdfast site switch SITE --lost OTHER_SITE"
    if not has_lost_majority(silent_hosts, other_hosts, has_sites):
        return f"{check}; if lost for good: holdfast host replace {' '.join(sorted(silent_hosts))}"
    if len(other_hosts) == 1:
        return f"{check}; if lost for good, switch off and run: holdfast restore --survivor {min(other_hosts)}"
    return f'{check}; if lost for good, see "The servers are lost" in holdfast runbook'
