"""A member's three certificates, each in its own folder: for serving, for Patroni's API and for the dcs."""

from collections.abc import Iterable

from holdfast.components.postgres.names import PostgresNames
from holdfast.model.parts import Directory, Effect, File, Part, value_mark


def certificates(names: PostgresNames, host: str) -> Iterable[Part]:
    """Yield the folders and files of all three certificates."""
    # A reload makes Patroni's API and PostgreSQL reread their certificates, and Patroni's own clients read theirs for
    # every connection. No session ends, so a rotation causes no downtime.
    for folder in (names.tls, f"{names.tls}/api", f"{names.tls}/dcs"):
        yield Directory(folder, owner="postgres", group="postgres", mode=0o700)
    # The server certificate, for both PostgreSQL and Patroni's API.
    yield _tls_file(names, "ca.crt", "pki/ca.crt")
    yield from _certificate_and_key(names, "", f"pki/host/{host}")
    # Client certificates, by which Patroni's API authorises changes.
    yield _tls_file(names, "api/clients.crt", "pki/ca/sql.crt")
    yield from _certificate_and_key(names, "api/", f"pki/sql/{host}")
    # Mutual authentication between the dcs and its clients.
    yield _tls_file(names, "dcs/ca.crt", "pki/ca/dcs.crt")
    yield from _certificate_and_key(names, "dcs/", f"pki/dcs/{host}")


def _certificate_and_key(names: PostgresNames, folder: str, certificate: str) -> Iterable[File]:
    yield _tls_file(names, f"{folder}host.crt", f"{certificate}.crt")
    yield _tls_file(names, f"{folder}host.key", f"{certificate}.key", mode=0o600)


def _tls_file(names: PostgresNames, name: str, secret_name: str, mode: int = 0o644) -> File:
    return File(
        f"{names.tls}/{name}",
        value_mark(secret_name),
        owner="postgres",
        group="postgres",
        mode=mode,
        unit=names.unit,
        effect=Effect.RELOAD,
        sensitive=mode == 0o600,
    )
