"""The promises of a cluster with two sites."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class SitePromises:
    """The promised limits if a whole site fails.

    - ``rto_s``: the longest outage, provided that the operator switches to the other site at once.
    - ``rpo_s``: how many seconds of the latest writes may be lost.
    """

    rto_s: float = 60.0
    rpo_s: float = 5.0
