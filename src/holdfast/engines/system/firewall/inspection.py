"""Find packet-dropping rules that other programs have installed. Such rules apply in addition to Holdfast's own."""

import re

from holdfast.core.contract.hooks.inspection import Observation, Strength, Suspect
from holdfast.core.contract.probes import Answer

_TABLE = re.compile(r"^table (\w+ \S+) \{$(.*?)^\}", re.MULTILINE | re.DOTALL)
_BLOCKING_RULE = re.compile(r"\b(?:drop|reject)\b", re.IGNORECASE)


def read_foreign_rules(answer: Answer, host: str) -> Observation:
    """Return a suspect (a possible cause of trouble) for each table of another program that blocks packets.

    ``answer`` holds the output of `nft list ruleset`. The suspects are weak, because such rules are often intended.
    """
    suspects = []
    for table, body in _TABLE.findall(answer["stdout"]):
        rules = [line.strip() for line in body.splitlines() if _BLOCKING_RULE.search(line)]
        _family, _, table_name = table.partition(" ")
        if rules and not table_name.startswith("holdfast"):
            summary = f"another program's firewall table on {host} ({table}) blocks packets: {rules[0]}"
            next_command = f"holdfast host exec {host} -- nft list table {table}"
            suspects.append(Suspect(Strength.WEAK, summary, tuple(rules[1:4]), next_command))
    return Observation(suspects=tuple(suspects))
