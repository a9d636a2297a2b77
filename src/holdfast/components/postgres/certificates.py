"""A member's three certificates, each in its own folder: for serving, for Patroni's API and for the dcs."""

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
    # Client certificates, by which Patroni's API authorises changes.
    clients_ca, *client_files = files_in(f"{names.tls}/api", host, purpose="sql")
    yield replace(clients_ca, path=f"{names.tls}/api/clients.crt")
    yield from client_files
    # Mutual authentication between the dcs and its clients.
    yield from files_in(f"{names.tls}/dcs", host, purpose="dcs")
