"""Whether the edge answers on its public port, and until when its certificate is good."""

from functools import partial

from holdfast.components.nginx.build import LOCAL_NAME, UNIT, certificate
from holdfast.components.nginx.readings import read_front
from holdfast.components.nginx.spec import NginxOptions
from holdfast.model.component import Context
from holdfast.model.probes import REQUEST_S, Probe

# Each start of openssl takes as long as this whole question, so curl reads the certificate that it is shown anyway.
_SHOWN = "Uploads:%header{x-uploads}\nDate:%header{date}\n%{certs}"


def probes(context: Context) -> tuple[Probe, ...]:
    """One request through the public port, to a name that only this host may ask for."""
    url = f"https://{LOCAL_NAME}/status"
    # The user's own certificate does not bear our name, so only the handshake is checked here.
    where = ("--insecure", "--resolve", f"{LOCAL_NAME}:443:127.0.0.1")
    argv = ("curl", "--silent", "--show-error", "--fail", "--write-out", _SHOWN, *where, url)
    users_own = isinstance(context.options, NginxOptions) and bool(context.options.certificate)
    read = partial(read_front, certificate=certificate(context), users_own=users_own)
    return (Probe("front", argv, read, (UNIT,), REQUEST_S),)
