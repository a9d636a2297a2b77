"""A member's three certificates, each in its own folder: one as a server, and two as a client."""

from collections.abc import Iterable
from dataclasses import replace
from functools import partial

from holdfast.components.postgres.names import PostgresNames
from holdfast.model.parts import Directory, Part
from holdfast.model.tls_files import tls_files


def certificates(names: PostgresNames, host: str) -> Iterable[Part]:
    """Yield the folders and files of all three certificates."""
    # A reload makes Patroni's API and PostgreSQL reread their certificates, and Patroni's own clients read theirs for
    # every connection. No session ends, so a rotation causes no downtime.
    for folder in (names.tls, f"{names.tls}/api", f"{names.tls}/dcs"):
        yield Directory(folder, owner="postgres", group="postgres", mode=0o700)
    files_in = partial(tls_files, owner="postgres", group="postgres", unit=names.unit, modes=(0o644, 0o600))
    # The server certificate, for both PostgreSQL and Patroni's API.
    yield from files_in(names.tls, host, purpose="")
    # The client certificate that Patroni's API requires for changes, and the CA that verifies such certificates.
    clients_ca, *client_files = files_in(f"{names.tls}/api", host, purpose="sql")
    yield replace(clients_ca, path=f"{names.tls}/api/clients.crt")
    yield from client_files
    # The client certificate for the dcs, Patroni's distributed configuration store.
    yield from files_in(f"{names.tls}/dcs", host, purpose="dcs")
