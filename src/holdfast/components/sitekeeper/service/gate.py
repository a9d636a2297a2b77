"""Whether a host may serve. `tests/components/test_sites_model.py` checks this rule in every order of events."""

from collections.abc import Mapping, Sequence

from holdfast.model.site_state import Message, Term


def may_serve(
    term: Term,
    site: str,
    near: Sequence[str],
    far: Sequence[str],
    messages: Mapping[str, Message],
    order: Term | None,
) -> bool:
    """Return whether a host's ``site`` is certainly in charge. ``near`` are its hosts, ``far`` the other site's.

    ``messages`` includes the host's own. ``order`` is the term that an operator gave the host since it booted.

    The term on the host's disk proves nothing: the other site may have taken over while this one was down. A
    takeover needs a majority there, so any majority there includes a host that has the new term.
    """
    agreed = {host for host, message in messages.items() if message.term == term}

    def has_majority(hosts: Sequence[str]) -> bool:
        return 2 * len(agreed.intersection(hosts)) > len(hosts)

    if term.site != site:
        return False
    if any(messages[host].in_charge for host in agreed.intersection(near)):
        return True
    return has_majority(near) and (has_majority(far) or (term.lost and order == term))
