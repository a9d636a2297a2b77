"""How the engine is told of a storage elsewhere."""

from collections.abc import Mapping

from holdfast.model.parts import literal
from holdfast.model.storage import S3, Elsewhere, Sftp


def way_to(place: Elsewhere, folder: str, files: str) -> Mapping[str, object]:
    """Return the address of a repository in a folder there, and the engine's options and environment for it.

    ``files``: what the paths of the storage's own files begin with.
    """
    match place:
        case S3():
            name, _, port = place.endpoint.partition(":")
            # Stores of one's own have no name for each bucket.
            lookup = "dns" if place.endpoint.endswith(".amazonaws.com") else "path"
            return {
                "address": (name, int(port or 443)),
                "repository": f"s3:https://{place.endpoint}/{place.bucket}/{folder}",
                "options": [f"--option=s3.bucket-lookup={lookup}", *([f"--cacert={files}ca"] if place.ca else [])],
                "environment": {
                    "AWS_ACCESS_KEY_ID": literal(place.access_key),
                    "AWS_DEFAULT_REGION": literal(place.region),
                },
                "secrets": {"AWS_SECRET_ACCESS_KEY": f"{files}secret_key"},
            }
        case Sftp():
            name, _, port = place.server.partition(":")
            ssh = (
                f"-i {files}key -o IdentitiesOnly=yes -o BatchMode=yes -o ConnectTimeout=10 "
                f"-o UserKnownHostsFile={files}known_hosts -o ServerAliveInterval=30"
            )
            return {
                "address": (name, int(port or 22)),
                "repository": f"sftp://{literal(place.user)}@{name}:{port or 22}/{place.path.rstrip('/')}/{folder}",
                "options": [f"--option=sftp.args={ssh}"],
            }
    raise TypeError(f"no way to {place.place}")
