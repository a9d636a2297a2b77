"""restic's connection settings for an off-site storage."""

from collections.abc import Mapping

from holdfast.config.options.storage import S3, OffsiteStorage, Sftp
from holdfast.core.contract.parts import escape_marks


def storage_settings(storage: OffsiteStorage, folder: str, path_prefix: str) -> Mapping[str, object]:
    """Return the address, options and environment for the repository in ``folder`` of a storage.

    The paths of the storage's credential files start with ``path_prefix``.
    """
    match storage:
        case S3():
            bucket_lookup = "dns" if storage.request_style == "host" else "path"
            return {
                "address": (storage.request_hostname, storage.port),
                "repository": f"s3:https://{storage.endpoint}/{storage.bucket}/{folder}",
                "options": [
                    f"--option=s3.bucket-lookup={bucket_lookup}",
                    *([f"--cacert={path_prefix}ca"] if storage.ca else []),
                ],
                "environment": {
                    "AWS_ACCESS_KEY_ID": escape_marks(storage.access_key),
                    "AWS_DEFAULT_REGION": escape_marks(storage.signing_region),
                },
                "secrets": {"AWS_SECRET_ACCESS_KEY": f"{path_prefix}secret_key"},
            }
        case Sftp():
            host, _, port = storage.server.partition(":")
            login = f"{escape_marks(storage.user)}@{host}"
            ssh_options = (
                f"-i {path_prefix}key -o IdentitiesOnly=yes -o BatchMode=yes -o ConnectTimeout=10 "
                f"-o UserKnownHostsFile={path_prefix}known_hosts -o ServerAliveInterval=30"
            )
            return {
                "address": (host, int(port or 22)),
                "repository": f"sftp://{login}:{port or 22}/{storage.path.rstrip('/')}/{folder}",
                "options": [f"--option=sftp.args={ssh_options}"],
            }
    raise TypeError(f"unsupported kind of storage: {storage.location}")
