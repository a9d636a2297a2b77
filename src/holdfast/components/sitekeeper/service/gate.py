"""Whether a host may serve. `tests/test_sites_model.py` checks this rule in every order of events."""

from collections.abc import Mapping, Sequence

from holdfast.model.site_state import Message, Term


def may_serve(
    term: Term, site: str, near: Sequence[str], far: Sequence[str], heard: Mapping[str, Message], order: Term | None
) -> bool:
    """Tell whether a host's ``site`` is in charge for sure; ``near`` are its hosts, ``far`` those of the other one.

    ``heard`` includes the host itself. ``order``: the term that an operator gave it since it booted.

    The term on its own disk proves nothing: the other site may have taken over while this one was dark. That needs a
    majority there, so any majority there would know of it.
    """
    agreed = {host for host, message in heard.items() if message.term == term}

    def most(hosts: Sequence[str]) -> bool:
        return 2 * len(agreed.intersection(hosts)) > len(hosts)

    if term.site != site:
        return False
    if any(heard[host].in_charge for host in agreed.intersection(near)):
        return True
    return most(near) and (most(far) or (term.lost and order == term))
