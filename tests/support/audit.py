"""Sample answers of servers to an audit."""

import zlib
from datetime import UTC, datetime
from typing import Any

from holdfast.features.audit.facts import AuditFacts
from holdfast.host import records

NOW = datetime(2026, 12, 24, 21, tzinfo=UTC)
KEY = {"kind": "ssh-ed25519", "bits": 0, "fingerprint": "SHA256:abc", "comment": "anna@laptop"}
ANSWER: dict[str, Any] = {
    "failed": {},
    "listening": [{"protocol": "tcp", "port": 22, "program": "sshd"}],
    "ssh": {"passwordauthentication": "no"},
    "secrets": {},
    "open_keys": [],
    "searched": True,
    "accounts": [{"user": "root", "uid": 0, "password": False, "no_password": False, "keys": [KEY]}],
    "packages": [
        {
            "source": "openssl",
            "source_version": "3.5.4-1~deb13u1",
            "name": "libssl3t64",
            "version": "3.5.4-1~deb13u1",
        },
        {"source": "hello", "source_version": "2.10-5", "name": "hello", "version": "2.10-5+b1"},
    ],
    "kernel": "6.12.57+deb13-amd64",
    "lists_s": NOW.timestamp(),
    "updates": [],
    "debians": ["libssl3t64", "hello"],
}
# The form that the tracker gives to debsecan: vulnerabilities, sources, and what is built from them.
TRACKER = """VERSION 1
CVE-2026-1,,a vulnerability, with a comma
CVE-2026-2,,a local one
CVE-2026-3,,nobody mends it

openssl,0,S  F,3.5.5-1,3.0.18-1~deb12u1 3.5.4-1~deb13u2
openssl,1,SL F,3.5.5-1,3.5.4-1~deb13u2
hello,2,S ? ,,

openssl,libssl3t64 openssl
"""


def packed(text: str) -> bytes:
    """A list as the tracker gives it."""
    return zlib.compress(text.encode())


def facts(**changes: Any) -> AuditFacts:
    return records.load(AuditFacts, ANSWER | changes)
