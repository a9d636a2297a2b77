"""The protocol from a server to the operator's side (`runner/agent.py`): one JSON object per line."""

import json
import sys
from typing import Any

Data = dict[str, Any]


def emit_event(**event: object) -> None:
    """Send one event to the operator's side."""
    sys.stdout.write(json.dumps(event) + "\n")
    sys.stdout.flush()
