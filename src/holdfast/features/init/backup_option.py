"""The option ``--backup`` of `holdfast init`: an address for off-site backups, and the key that goes with it."""

import re
import sys
from getpass import getpass
from pathlib import Path

from holdfast.cli.terminal import say
from holdfast.common.errors import UsageError
from holdfast.config.options.s3_providers import OTHER, find_provider
from holdfast.features.init.compose.layer import Options
from holdfast.features.init.new_files import write_files
from holdfast.features.init.planning.first_file import BACKUP_KEY_FILE

BACKUP_URL_FORMS = "s3://ACCESS_KEY@ENDPOINT/BUCKET or sftp://USER@SERVER/PATH"
HOST_KEYS_FILE = "backup.known_hosts"
_ADDRESS = re.compile(r"(s3|sftp)://([\w.-]+)@([\w.:-]+)(/[\w./-]*\w)/?")


def read_backup_destination(address: str, folder: Path) -> Options | None:
    """Convert a backup URL into an entry for the option ``to`` of the backup layer. Return None for "".

    If the secret key of an S3 bucket is not yet in ``folder``, prompt for it and save it there. Raises UsageError.
    """
    if not address:
        return None
    if not (match := _ADDRESS.fullmatch(address)):
        # The message does not quote the address, because the address may contain a password.
        raise UsageError(f"--backup: write {BACKUP_URL_FORMS}, without a password")
    scheme, user, server, path = match.groups()
    key_file = folder / BACKUP_KEY_FILE
    if scheme == "sftp":
        if not key_file.exists() or not (folder / HOST_KEYS_FILE).exists():
            raise UsageError(
                f"save the private SSH key as {key_file} and the output of ssh-keyscan as {HOST_KEYS_FILE}, "
                "and repeat this command"
            )
        key_files = {"key": BACKUP_KEY_FILE, "known_hosts": HOST_KEYS_FILE}
        return {"sftp": {"server": server, "user": user, "path": path, **key_files}}
    if not key_file.exists():
        secret = getpass("The bucket's secret key: ").strip() if sys.stdin.isatty() else ""
        if not secret:
            raise UsageError(f"save the bucket's secret key as {key_file}, and repeat this command")
        write_files(folder, {BACKUP_KEY_FILE: f"{secret}\n"}, mode=0o600)
        say(f"wrote {key_file}. Keep it out of git.")
    bucket = {"endpoint": server, "bucket": path[1:], "access_key": user, "secret_key": BACKUP_KEY_FILE}
    # Many other providers also write the region into the endpoint. That is a guess, so it goes into the file.
    region_match = re.fullmatch(r"s3\.([\w-]+)\.[\w-]+\.[\w.]+", server)
    if region_match and find_provider(server) is OTHER:
        bucket["region"] = region_match[1]
    return {"s3": bucket}
