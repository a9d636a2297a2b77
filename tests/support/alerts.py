"""A cluster file with alerts, and the settings that it produces."""

import json
from typing import Any

from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import File, unescape_content
from holdfast.core.design.design import Design
from tests.support.cluster_files import build_design

TEXT = """\
name: shop
hosts: {a: 10.5.0.1, b: 10.5.0.2, c: 10.5.0.3}
layers:
  database: {}
  metrics:
    hosts: [a, b]
    alerts: [{mail: {to: [ops@example.org], server: "mx:587", sender: me@example.org, user: me, password: mail.key}},
             {slack: slack.url}]
"""


def design(text: str = TEXT) -> Design:
    return build_design(text)


def settings(made: Design, host: str, name: str) -> Any:
    parts = made.parts[Member("prometheus", host)]
    found = next(part for part in parts if isinstance(part, File) and part.path == f"/etc/prometheus/{name}")
    return json.loads(unescape_content(found.content).partition("\n")[2])


def without_repeated_annotations(rules: Any) -> Any:
    """Take off the annotations that only repeat others, so that the cases for promtool need not list them."""
    for group in rules["groups"]:
        for rule in group["rules"]:
            for key in ("summary", "description"):
                rule.get("annotations", {}).pop(key, None)
    return rules
