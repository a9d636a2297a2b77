"""Probe whether the edge answers on its public port, and when its certificate expires."""

from functools import partial

from holdfast.components.nginx.build import LOCAL_NAME, UNIT, served_certificate_path
from holdfast.components.nginx.readings import read_status_page
from holdfast.components.nginx.spec import NginxOptions
from holdfast.model.component import Context
from holdfast.model.probes import LOCAL_REQUEST_TIMEOUT_S, Probe, command

# curl prints the served certificate: starting openssl would take as long as the whole probe.
_WRITE_OUT = "Uploads:%header{x-uploads}\nDate:%header{date}\n%{certs}"


def probes(context: Context) -> tuple[Probe, ...]:
    """Return the probe that requests the status page through the public port, under a name for local use only."""
    url = f"https://{LOCAL_NAME}/status"
    # The user's own certificate lacks the internal name, so only the handshake is checked.
    connect_options = ("--insecure", "--resolve", f"{LOCAL_NAME}:443:127.0.0.1")
    argv = ("curl", "--silent", "--show-error", "--fail", "--write-out", _WRITE_OUT, *connect_options, url)
    is_user_supplied = isinstance(context.options, NginxOptions) and bool(context.options.certificate)
    read = partial(read_status_page, certificate=served_certificate_path(context), is_user_supplied=is_user_supplied)
    return (Probe("front", command(*argv), read, (UNIT,), LOCAL_REQUEST_TIMEOUT_S),)
