"""Write a test file, the *canary*, beside the off-site backups, and try to destroy it with this server's keys.

Every request targets the canary only. Nothing is tried on the bucket itself, such as suspending its versioning,
because a success would endanger the backups.
"""

import hashlib
import hmac
import secrets
import ssl
import time
from base64 import b64encode
from contextlib import closing
from dataclasses import dataclass
from functools import partial
from http import HTTPStatus
from http.client import HTTPException, HTTPSConnection
from pathlib import Path, PurePath
from tempfile import TemporaryDirectory
from typing import NamedTuple, TypedDict
from urllib.parse import quote

from holdfast.core.contract.hooks.canary_result import Verdict
from holdfast.host import commands
from holdfast.host.collectors import Data
from holdfast.host.errors import HostError
from holdfast.host.waiting import retry_call

TIMEOUT_S = 30.0
CONTENT = b"Written by Holdfast as a test. You may delete it.\n"
# R2 accepts one write per second to an object.
RETRY_INTERVAL_S = 1.5
# The error codes of R2 and OSS for a lock that covers a whole bucket, which has no versions.
BUCKET_LOCK_CODES = ("ObjectLockedByBucketPolicy", "FileImmutable")
# A verdict, and the reason for it.
Outcome = tuple[Verdict, str]
CANARY_SURVIVED = (Verdict.PROTECTED, "the canary could be neither deleted nor overwritten")
BUCKET_LOCKED = (
    Verdict.LOCKED,
    "the bucket's lock also keeps backups from being completed and expired: remove it, or use another storage",
)


class CanaryRequest(TypedDict):
    """The storage to attack; see `answer`."""

    storage: Data
    folder: str
    keys: str


def answer(request: CanaryRequest) -> Data:
    """Return the ``verdict`` on whether backups can be destroyed, and the ``reason`` for it. Raises HostError.

    The request has these fields:
    - ``storage``: the off-site storage's `connection`.
    - ``folder``: the folder in that storage that holds the backups.
    - ``keys``: the path prefix of the storage's key files on this server.
    """
    storage, key_prefix = request["storage"], request["keys"]
    name = f"{request['folder']}/canary-{secrets.token_hex(8)}"
    try:
        if "bucket" in storage:
            verdict, reason = try_destroy_in_bucket(S3Object(storage, key_prefix, name))
        else:
            verdict, reason = try_destroy_by_sftp(storage, key_prefix, name)
    except FileNotFoundError as error:
        raise HostError(f"{error.filename or 'a key'} is missing: run holdfast apply") from None
    except (OSError, HTTPException) as error:
        raise HostError(f"no answer from the storage: {error}") from None
    return {"verdict": verdict, "reason": reason}


class Reply(NamedTuple):
    """Whether a request was ``allowed``, the ``version`` that it created, and its error ``code``; "" for none."""

    allowed: bool
    version: str
    code: str


class BusyError(HostError):
    """The storage asks for a request to be repeated later."""


@dataclass(frozen=True)
class S3Object:
    """One object in a bucket; ``key_prefix`` is the path prefix of the storage's key files."""

    storage: Data
    key_prefix: str
    name: str

    def send_request(self, method: str, version: str = "", body: bytes = b"", bypass_lock: bool = False) -> Reply:
        """Send a request. Raises OSError, HTTPException, or HostError for any error other than a refusal."""
        send = partial(self._send_once, method, version, body, bypass_lock)
        return retry_call(send, (BusyError,), TIMEOUT_S, RETRY_INTERVAL_S)

    def _send_once(self, method: str, version: str, body: bytes, bypass_lock: bool) -> Reply:
        host, path = self.storage["server"], self.storage["prefix"] + self.name
        query = f"versionId={quote(version, safe='')}" if version else ""
        headers = {"host": host} | ({"x-amz-bypass-governance-retention": "true"} if bypass_lock else {})
        if body:
            # Buckets with Object Lock require this header.
            headers["content-md5"] = b64encode(hashlib.md5(body, usedforsecurity=False).digest()).decode()
        tls = ssl.create_default_context(cafile=f"{self.key_prefix}ca" if self.storage["ca"] else None)
        # A private CA may lack extensions that Python requires by default. Accept it, as the backup engines do.
        tls.verify_flags &= ~ssl.VERIFY_X509_STRICT
        with closing(HTTPSConnection(host, timeout=TIMEOUT_S, context=tls)) as connection:
            signed = self._sign_headers(method, path, query, headers, body)
            connection.request(method, f"{path}?{query}" if query else path, body, signed)
            reply = connection.getresponse()
            response_text = reply.read(4096).decode(errors="replace")
        code = response_text.partition("<Code>")[2].partition("<")[0]
        # MinIO reports a locked version with a different error code, and the text "WORM" (write once, read many).
        refused = code in ("AccessDenied", *BUCKET_LOCK_CODES) or "WORM" in response_text
        # R2 gives every object a version, although it keeps none, and rejects requests that name one.
        lacks_versions = bool(version) and reply.status == HTTPStatus.NOT_IMPLEMENTED
        allowed = reply.status < HTTPStatus.MULTIPLE_CHOICES
        if not (allowed or refused or lacks_versions):
            is_busy = reply.status in (HTTPStatus.TOO_MANY_REQUESTS, HTTPStatus.SERVICE_UNAVAILABLE)
            error_type = BusyError if is_busy else HostError
            raise error_type(f"the {method} request for the canary file failed with {reply.status} {code}")
        new_version = reply.getheader("x-amz-version-id", "null")
        return Reply(
            allowed, "" if new_version == "null" else new_version, "NotImplemented" if lacks_versions else code
        )

    def _sign_headers(
        self, method: str, path: str, query: str, headers: dict[str, str], body: bytes
    ) -> dict[str, str]:
        """Return the headers, signed with AWS Signature Version 4."""
        now, digest = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime()), hashlib.sha256(body).hexdigest()
        headers = dict(sorted((headers | {"x-amz-date": now, "x-amz-content-sha256": digest}).items()))
        names, scope = ";".join(headers), f"{now[:8]}/{self.storage['region']}/s3/aws4_request"
        header_lines = (f"{name}:{value}" for name, value in headers.items())
        canonical_request = "\n".join((method, path, query, *header_lines, "", names, digest))
        request_digest = hashlib.sha256(canonical_request.encode()).hexdigest()
        string_to_sign = "\n".join(("AWS4-HMAC-SHA256", now, scope, request_digest))
        key = b"AWS4" + Path(f"{self.key_prefix}secret_key").read_bytes().strip()
        for message in scope.split("/"):
            key = hmac.digest(key, message.encode(), "sha256")
        signature = hmac.digest(key, string_to_sign.encode(), "sha256").hex()
        authorization = f"AWS4-HMAC-SHA256 Credential={self.storage['access_key']}/{scope}, SignedHeaders={names}"
        return headers | {"authorization": f"{authorization}, Signature={signature}"}


def try_destroy_in_bucket(canary: S3Object) -> Outcome:
    """Try each way to destroy an object. Raises the same errors as `S3Object.send_request`."""
    written, version, _ = canary.send_request("PUT", body=CONTENT)
    if not written:
        raise HostError("the access key is not allowed to write the canary file")
    deletion = canary.send_request("DELETE", version)
    if version and deletion.code == "NotImplemented":
        version, deletion = "", canary.send_request("DELETE")
    if deletion.code in BUCKET_LOCK_CODES:
        return BUCKET_LOCKED
    if not version:
        destroyed = deletion.allowed or canary.send_request("PUT", body=b"overwritten").allowed
        return (Verdict.DELETABLE, "the bucket keeps no versions") if destroyed else CANARY_SURVIVED
    if deletion.allowed:
        return Verdict.DELETABLE, "the bucket keeps versions, but the key may delete them"
    if canary.send_request("DELETE", version, bypass_lock=True).allowed:
        return Verdict.DELETABLE, "Object Lock is in governance mode, and the key may bypass it"
    # Object Lock never protects a delete marker. Trying to delete one therefore shows whether the key may delete
    # versions once their lock has expired.
    marker = canary.send_request("DELETE").version
    if not marker:
        return Verdict.LOCKED, "the canary has survived, but it is unknown whether the key may delete older files"
    if not canary.send_request("DELETE", marker).allowed:
        return Verdict.PROTECTED, "the bucket keeps versions, and the key may not delete them"
    # Hide the canary behind a delete marker again, so that the bucket's lifecycle rule removes it.
    canary.send_request("DELETE")
    return Verdict.LOCKED, "Object Lock protects new backups, but the key may delete those whose lock has expired"


def try_destroy_by_sftp(storage: Data, key_prefix: str, name: str) -> Outcome:
    """Try to delete a file, and to overwrite it. Raises HostError."""
    server, _, port = storage["server"].partition(":")
    options = ["IdentitiesOnly=yes", "StrictHostKeyChecking=yes", "UpdateHostKeys=no", f"User={storage['user']}"]
    options += [f"IdentityFile={key_prefix}key", f"UserKnownHostsFile={key_prefix}known_hosts"]
    argv = ("sftp", "-F/dev/null", "-b-", f"-P{port or 22}", *(f"-o{option}" for option in options), server)
    path = PurePath(storage["path"], name)
    with TemporaryDirectory() as folder:

        def sftp(*lines: str) -> commands.Result:
            return commands.run(argv, TIMEOUT_S, stdin_data="\n".join((*lines, "")), cwd=folder)

        Path(folder, "canary").write_bytes(CONTENT)
        Path(folder, "other").write_bytes(b"overwritten")
        # A leading "-" makes sftp continue if the command fails.
        sftp(f"-mkdir {path.parent}", f"put canary {path}").stdout_or_raise()
        if sftp(f"rm {path}").ok:
            return Verdict.DELETABLE, "the canary was deleted; whether the SFTP server keeps snapshots is unknown"
        # Use one session, so that a lost connection is not mistaken for a refusal.
        attempts = (f"-rm {path}", f"-put other {path}", f"-put other {path}.new", f"-rename {path}.new {path}")
        sftp(*attempts, f"get {path} downloaded").stdout_or_raise()
        is_intact = Path(folder, "downloaded").read_bytes() == CONTENT
    return CANARY_SURVIVED if is_intact else (Verdict.DELETABLE, "the canary was overwritten")
