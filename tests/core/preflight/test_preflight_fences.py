"""The preflight tells the fence against a dead leader from a firewall."""

from holdfast.core.preflight.service.identity import find_fenced_endpoints
from holdfast.engines.database.watcher.service.fencing import fence_rules


def test_only_our_own_rules_are_a_fence() -> None:
    ruleset = fence_rules("10.0.0.13", 5432, 8008)
    assert find_fenced_endpoints(ruleset) == ("10.0.0.13:5432", "10.0.0.13:8008")
    assert find_fenced_endpoints(ruleset.replace("holdfast-", "")) == ()
