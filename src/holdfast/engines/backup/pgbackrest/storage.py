"""pgBackRest's settings for off-site storages."""

from collections.abc import Mapping

from holdfast.config.options.storage import S3, OffsiteStorage, Sftp
from holdfast.core.contract.parts import escape_marks, value_mark


def storage_settings(
    storage: OffsiteStorage, folder: str, secret_prefix: str, credential_prefix: str
) -> Mapping[str, str]:
    """Return pgBackRest's settings for an off-site repository.

    ``folder`` is the folder of this cluster or site in the storage. The names of the storage's secrets begin with
    ``secret_prefix``. The paths of its credential files begin with ``credential_prefix``.
    """
    match storage:
        case S3():
            return _s3_settings(storage, folder, secret_prefix, credential_prefix)
        case Sftp():
            return _sftp_settings(storage, folder, credential_prefix)
    raise TypeError(f"no settings for {storage.location}")


def _s3_settings(storage: S3, folder: str, secret_prefix: str, credential_prefix: str) -> Mapping[str, str]:
    return {
        "type": "s3",
        "path": f"/{folder}",
        "s3-endpoint": storage.hostname,
        **({"storage-port": str(storage.port)} if ":" in storage.endpoint else {}),
        "s3-bucket": storage.bucket,
        "s3-region": escape_marks(storage.signing_region),
        "s3-uri-style": storage.request_style,
        "s3-key": escape_marks(storage.access_key),
        "s3-key-secret": value_mark(f"{secret_prefix}/secret_key"),
        **({"storage-ca-file": f"{credential_prefix}ca"} if storage.ca else {}),
    }


def _sftp_settings(storage: Sftp, folder: str, credential_prefix: str) -> Mapping[str, str]:
    hostname, _, port = storage.server.partition(":")
    return {
        "type": "sftp",
        "path": f"{storage.path.rstrip('/')}/{folder}",
        "sftp-host": hostname,
        "sftp-host-port": port or "22",
        "sftp-host-user": escape_marks(storage.user),
        "sftp-private-key-file": f"{credential_prefix}key",
        "sftp-host-key-hash-type": "sha256",
        "sftp-known-host": f"{credential_prefix}known_hosts",
    }
