"""Decide whether a host may serve clients.

Of two sites, only the one *in charge* serves. A *term* is a numbered period in which one site is in charge.
"""

from collections.abc import Mapping, Sequence

from holdfast.core.contract.hooks.site_state import Message, Term


def may_serve(
    term: Term,
    site: str,
    local_hosts: Sequence[str],
    remote_hosts: Sequence[str],
    messages: Mapping[str, Message],
    operator_term: Term | None,
) -> bool:
    """Return whether a host's ``site`` is certainly in charge.

    - ``local_hosts``, ``remote_hosts``: the hosts of that site, and those of the other site.
    - ``messages``: the latest message of each host, including this host's own.
    - ``operator_term``: the term that an operator has given this host since it booted, if any.

    The term on the host's disk proves nothing, because the other site may have taken over while this one was down.
    But the other site takes over only once a majority of its hosts know the newer term, and any two majorities have a
    host in common. So if a majority of the other site's hosts report ``term``, that site has not taken over.
    """
    hosts_in_term = {host for host, message in messages.items() if message.term == term}

    def has_majority(hosts: Sequence[str]) -> bool:
        return 2 * len(hosts_in_term.intersection(hosts)) > len(hosts)

    if term.site != site:
        return False
    if any(messages[host].in_charge for host in hosts_in_term.intersection(local_hosts)):
        return True
    # In a forced failover the other site cannot confirm the term, so the operator's command replaces its majority.
    is_forced_by_operator = term.lost and operator_term == term
    return has_majority(local_hosts) and (has_majority(remote_hosts) or is_forced_by_operator)
