"""How much tests try that try many things: a tenth in the fast loop, all of it in `make test`."""

from collections.abc import Sequence
from typing import TypeVar

from hypothesis import settings

Case = TypeVar("Case")

# How long an example takes says something of the computer only: beside a lab single ones took more than a second.
# Only the fast loop explores at random: a new user's `make test` must not depend on luck.
settings.register_profile("whole", deadline=None, max_examples=100, derandomize=True)
settings.register_profile("fast", deadline=None, max_examples=10)


def choose(markers: str) -> None:
    """Choose for a session by the markers it was given: whoever leaves out slow tests is in a hurry."""
    settings.load_profile("fast" if "not slow" in markers else "whole")


def tries(whole: int) -> int:
    """Return how often something is tried, of as many times as it is in all."""
    return max(2, whole * settings().max_examples // 100)


def sample(cases: Sequence[Case]) -> Sequence[Case]:
    """Return all cases, or every tenth one in the fast loop."""
    return cases[:: 100 // settings().max_examples]
