# Written by Holdfast. Changes made here are shown as drift and undone by the next apply.
"""Loaded by Python before Patroni, and by nothing that Patroni starts.

1. Its API answers at once. The head and the body of an answer are written one after the other, and the kernel keeps
   the body back until the asker has confirmed the head, 40 ms later: at every check of a router, and at every vote of
   an election.
2. It knows how to speak to the dcs. It would ask for the version of that as a whole, which nobody can tell in a new
   cluster before every member has been there once: with a server that is still missing no database could begin.
3. A reload lets its API notice that other clients are trusted now. By itself it only looks for a new certificate,
   and not even for that when its configuration has changed as well.
"""

import os
import socketserver
import sys
from collections.abc import Callable
from importlib import import_module
from pathlib import Path
from typing import Any

socketserver.StreamRequestHandler.disable_nagle_algorithm = True
os.environ.pop("PYTHONPATH", None)


def speak(client: Any, *_args: object, **_kwargs: object) -> None:
    """Let a client of the dcs begin where the JSON gateway is, without asking."""
    client.version_prefix, client._cluster_version = os.environ["DCS_GATEWAY"], (99,)


def shown_and_trusted(server: Any) -> str:
    """Return what the API compares at a reload to see whether it has to begin anew."""
    options = server._RestApiServer__ssl_options
    return "".join(Path(options[name]).read_text() for name in ("certfile", "cafile"))


def with_certificates(reload_config: Callable[[Any, Any], None]) -> Callable[[Any, Any], None]:
    """Return a reload of the API that looks at the certificates first, once the API listens."""

    def reload(server: Any, config: Any) -> None:
        if hasattr(server, "socket"):
            server.reload_local_certificate()
        reload_config(server, config)

    return reload


# Not for another program with this on its path, which would begin a third of a second later.
if any(word.endswith("/patroni") for word in sys.orig_argv):
    protocol = os.environ["DCS_PROTOCOL"]
    getattr(import_module(f"patroni.dcs.{protocol}"), f"{protocol.capitalize()}Client")._ensure_version_prefix = speak
    api = import_module("patroni.api").RestApiServer
    api.get_certificate_serial_number = shown_and_trusted
    api.reload_config = with_certificates(api.reload_config)
