"""Send events from a server to the operator's computer, one JSON object per line. `runner/agent.py` reads them."""

import json
import sys
from typing import Any

Data = dict[str, Any]


def emit_event(**event: object) -> None:
    """Send one event to the operator's computer."""
    sys.stdout.write(json.dumps(event) + "\n")
    sys.stdout.flush()
