"""The preflight tells the fence against a dead leader from a firewall."""

from holdfast.components.watcher.service.fencing import rules
from holdfast.runner.onhost.identity import fenced


def test_only_our_own_rules_are_a_fence() -> None:
    ruleset = rules("10.0.0.13", 5432, 8008)
    assert fenced(ruleset) == ("10.0.0.13:5432", "10.0.0.13:8008")
    assert fenced(ruleset.replace("holdfast-", "")) == ()
