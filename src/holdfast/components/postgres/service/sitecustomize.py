"""Three patches to Patroni. Python loads this module before Patroni, and before nothing that Patroni starts.

They rely on Patroni's private names, and an update may change those. So each first checks what it replaces and reads.
A patch that does not fit is left out: Patroni starts without it, and `holdfast status` says what is lost.
"""

import inspect
import json
import os
import sys
from collections.abc import Callable
from contextlib import suppress
from importlib import import_module
from pathlib import Path
from typing import Any


def expect(owner: type, name: str, *parameters: str, uses: tuple[str, ...] = ()) -> None:
    """Check that a class has a method with exactly these parameters, whose code uses some attributes.

    Raises AttributeError or TypeError.
    """
    method = inspect.unwrap(getattr(owner, name))
    if (found := tuple(inspect.signature(method).parameters)[1:]) != parameters:
        raise TypeError(f"{owner.__name__}.{name} takes ({', '.join(found)})")
    if missing := [each for each in uses if each not in method.__code__.co_names]:
        raise AttributeError(f"{owner.__name__}.{name} no longer uses {', '.join(missing)}")


def answer_at_once() -> None:
    """Set TCP_NODELAY for the API, which writes the headers and the body of an answer one after the other.

    The kernel would hold the body back until the client has acknowledged the headers, 40 ms later.
    """
    handler = import_module("patroni.api").RestApiHandler
    expect(handler, "setup", uses=("disable_nagle_algorithm",))
    handler.disable_nagle_algorithm = True


def skip_dcs_version() -> None:
    """Tell Patroni where the gateway of the dcs is.

    It would ask for the cluster version, which a new dcs does not know until each of its members has been up once.
    """
    protocol, gateway = os.environ["DCS_PROTOCOL"], os.environ["DCS_GATEWAY"]
    client = getattr(import_module(f"patroni.dcs.{protocol}"), f"{protocol.capitalize()}Client")
    expect(client, "_ensure_version_prefix", "base_uri", "kwargs", uses=("version_prefix", "_cluster_version"))

    def ensure_version_prefix(self: Any, *_args: object, **_kwargs: object) -> None:
        self.version_prefix, self._cluster_version = gateway, (99,)

    client._ensure_version_prefix = ensure_version_prefix


def reload_certificates() -> None:
    """Have a reload of the API notice a new CA for clients.

    By itself Patroni looks only for a new certificate, and not even for that if its configuration has changed too.
    """
    server = import_module("patroni.api").RestApiServer
    expect(server, "get_certificate_serial_number", uses=("_RestApiServer__ssl_options",))
    expect(server, "reload_local_certificate", uses=("get_certificate_serial_number", "_received_new_cert"))
    expect(server, "reload_config", "config", uses=("_received_new_cert",))
    reload_config = server.reload_config

    def certificates(self: Any) -> str:
        options = self._RestApiServer__ssl_options
        return "".join(Path(options[name]).read_text() for name in ("certfile", "cafile"))

    def reload(self: Any, config: Any) -> None:
        # Not before the API listens.
        if hasattr(self, "socket"):
            self.reload_local_certificate()
        reload_config(self, config)

    server.get_certificate_serial_number, server.reload_config = certificates, reload


# Each patch, and what is lost without it.
PATCHES: dict[Callable[[], None], str] = {
    answer_at_once: "health checks and elections take 40 ms longer per request",
    skip_dcs_version: "a new cluster cannot start until every dcs member has been up once",
    reload_certificates: "its API may need a restart to use new certificates",
}


def apply_patches() -> None:
    """Apply each patch that fits, and report the others to the journal and to the probe."""
    lost = []
    for patch, loss in PATCHES.items():
        try:
            patch()
        except Exception as error:
            lost.append(f"{loss} ({error})")
            print(f"WARNING: Holdfast's patch {patch.__name__} does not fit: {lost[-1]}", file=sys.stderr)
    if lost:
        # In the unit's runtime directory, so it is gone when Patroni stops.
        with suppress(KeyError, OSError):
            Path(os.environ["UNPATCHED_FILE"]).write_text(json.dumps({"unpatched": lost}) + "\n")


os.environ.pop("PYTHONPATH", None)
# Not for another program with this on its path, which would start a third of a second later.
if any(word.endswith("/patroni") for word in sys.orig_argv):
    apply_patches()
