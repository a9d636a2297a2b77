"""pgBackRest's settings for off-site storages."""

from collections.abc import Mapping

from holdfast.model.parts import literal, value
from holdfast.model.storage import S3, OffsiteStorage, Sftp


def storage_settings(storage: OffsiteStorage, cluster: str, secrets: str, folder: str) -> Mapping[str, str]:
    """Return the engine's settings for an off-site repository.

    ``secrets`` is the name prefix of the storage's secrets, ``folder`` the path prefix of its credential files.
    """
    match storage:
        case S3():
            return _s3_settings(storage, cluster, secrets, folder)
        case Sftp():
            return _sftp_settings(storage, cluster, folder)
    raise TypeError(f"no settings for {storage.place}")


def _s3_settings(storage: S3, cluster: str, secrets: str, folder: str) -> Mapping[str, str]:
    name, _, port = storage.endpoint.partition(":")
    return {
        "type": "s3",
        "path": f"/{cluster}",
        "s3-endpoint": name,
        **({"storage-port": port} if port else {}),
        "s3-bucket": storage.bucket,
        "s3-region": literal(storage.region),
        # Self-hosted stores have no DNS name for each bucket.
        "s3-uri-style": "host" if name.endswith(".amazonaws.com") else "path",
        "s3-key": literal(storage.access_key),
        "s3-key-secret": value(f"{secrets}/secret_key"),
        **({"storage-ca-file": f"{folder}ca"} if storage.ca else {}),
    }


def _sftp_settings(storage: Sftp, cluster: str, folder: str) -> Mapping[str, str]:
    name, _, port = storage.server.partition(":")
    return {
        "type": "sftp",
        "path": f"{storage.path.rstrip('/')}/{cluster}",
        "sftp-host": name,
        "sftp-host-port": port or "22",
        "sftp-host-user": literal(storage.user),
        "sftp-private-key-file": f"{folder}key",
        "sftp-host-key-hash-type": "sha256",
        "sftp-known-host": f"{folder}known_hosts",
    }
