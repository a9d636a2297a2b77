"""The certificates of a database host, each in its own folder: one server certificate and two client certificates."""

from collections.abc import Iterable
from dataclasses import replace
from functools import partial

from holdfast.core.contract.parts import Directory, Part
from holdfast.core.contract.tls_files import tls_files
from holdfast.engines.database.postgres.names import PostgresNames


def certificates(names: PostgresNames, host: str) -> Iterable[Part]:
    """Yield the folders and files of all three certificates."""
    # Replacing a certificate ends no session. Patroni's API and PostgreSQL reread the server certificate on a reload,
    # and Patroni rereads the client certificates for every connection that it opens.
    for folder in (names.tls, f"{names.tls}/api", f"{names.tls}/dcs"):
        yield Directory(folder, owner="postgres", group="postgres", mode=0o700)
    tls_files_in = partial(tls_files, owner="postgres", group="postgres", unit=names.unit, modes=(0o644, 0o600))
    # The server certificate, for both PostgreSQL and Patroni's API.
    yield from tls_files_in(names.tls, host, purpose="")
    # The client certificate that Patroni's API requires for changes, and the CA that verifies such certificates.
    clients_ca, *client_files = tls_files_in(f"{names.tls}/api", host, purpose="sql")
    yield replace(clients_ca, path=f"{names.tls}/api/clients.crt")
    yield from client_files
    # The client certificate for the dcs, Patroni's distributed configuration store.
    yield from tls_files_in(f"{names.tls}/dcs", host, purpose="dcs")
