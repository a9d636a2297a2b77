"""How a server talks to the operator's side (`runner/agent.py`): one JSON object a line."""

import json
import sys
from typing import Any

Data = dict[str, Any]


def say(**event: object) -> None:
    """Write one event for the operator's side."""
    sys.stdout.write(json.dumps(event) + "\n")
    sys.stdout.flush()
