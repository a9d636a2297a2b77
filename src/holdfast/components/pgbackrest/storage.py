"""pgBackRest's settings for off-site storages."""

from collections.abc import Mapping

from holdfast.model.parts import literal, value
from holdfast.model.storage import S3, OffsiteStorage, Sftp


def storage_settings(place: OffsiteStorage, cluster: str, secrets: str, folder: str) -> Mapping[str, str]:
    """Return the engine's settings for an off-site repository.

    ``secrets`` is the name prefix of the storage's secrets, ``folder`` the path prefix of its credential files.
    """
    match place:
        case S3():
            return _s3_settings(place, cluster, secrets, folder)
        case Sftp():
            return _sftp_settings(place, cluster, folder)
    raise TypeError(f"no settings for {place.place}")


def _s3_settings(place: S3, cluster: str, secrets: str, folder: str) -> Mapping[str, str]:
    name, _, port = place.endpoint.partition(":")
    return {
        "type": "s3",
        "path": f"/{cluster}",
        "s3-endpoint": name,
        **({"storage-port": port} if port else {}),
        "s3-bucket": place.bucket,
        "s3-region": literal(place.region),
        # Self-hosted stores have no DNS name for each bucket.
        "s3-uri-style": "host" if name.endswith(".amazonaws.com") else "path",
        "s3-key": literal(place.access_key),
        "s3-key-secret": value(f"{secrets}/secret_key"),
        **({"storage-ca-file": f"{folder}ca"} if place.ca else {}),
    }


def _sftp_settings(place: Sftp, cluster: str, folder: str) -> Mapping[str, str]:
    name, _, port = place.server.partition(":")
    return {
        "type": "sftp",
        "path": f"{place.path.rstrip('/')}/{cluster}",
        "sftp-host": name,
        "sftp-host-port": port or "22",
        "sftp-host-user": literal(place.user),
        "sftp-private-key-file": f"{folder}key",
        "sftp-host-key-hash-type": "sha256",
        "sftp-known-host": f"{folder}known_hosts",
    }
