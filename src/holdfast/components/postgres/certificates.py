"""What a member shows, and by what it is let in: three certificates, each with a folder of its own."""

from collections.abc import Iterable

from holdfast.components.postgres.names import Names
from holdfast.model.parts import Directory, Effect, File, Part, value


def certificates(names: Names, host: str) -> Iterable[Part]:
    """Return the folders and files of all three."""
    # A reload makes Patroni's API and PostgreSQL reread their certificates; its clients read them at every
    # connection. No session ends, so rotation has no downtime.
    for folder in (names.tls, f"{names.tls}/api", f"{names.tls}/dcs"):
        yield Directory(folder, owner="postgres", group="postgres", mode=0o700)
    # The server's own, for both.
    yield _file(names, "ca.crt", "pki/ca.crt")
    yield from _pair(names, "", f"pki/host/{host}")
    # By what Patroni's API knows who may change something.
    yield _file(names, "api/clients.crt", "pki/ca/sql.crt")
    yield from _pair(names, "api/", f"pki/sql/{host}")
    # By what the dcs and its clients know each other.
    yield _file(names, "dcs/ca.crt", "pki/ca/dcs.crt")
    yield from _pair(names, "dcs/", f"pki/dcs/{host}")


def _pair(names: Names, folder: str, certificate: str) -> Iterable[File]:
    yield _file(names, f"{folder}host.crt", f"{certificate}.crt")
    yield _file(names, f"{folder}host.key", f"{certificate}.key", mode=0o600)


def _file(names: Names, name: str, content: str, mode: int = 0o644) -> File:
    return File(
        f"{names.tls}/{name}",
        value(content),
        owner="postgres",
        group="postgres",
        mode=mode,
        unit=names.unit,
        effect=Effect.RELOAD,
        sensitive=mode == 0o600,
    )
