"""The protocol between the operator's computer (`core/agent.py`) and a helper on a server.

A request is a JSON object of the helper's own type. The helper answers with events, one JSON object per line.
"""

import json
import sys
from collections.abc import Mapping
from typing import Any, Generic, TypeVar

Data = dict[str, Any]
RequestT = TypeVar("RequestT", bound=Mapping[str, object])


class Helper(Generic[RequestT]):
    """A module whose function ``answer`` runs on a server, and takes requests of one type."""

    def __init__(self, module: str) -> None:
        self.module = module
        self.name = module.rpartition(".")[2]


def emit_event(**event: object) -> None:
    """Send one event to the operator's computer."""
    sys.stdout.write(json.dumps(event) + "\n")
    sys.stdout.flush()
