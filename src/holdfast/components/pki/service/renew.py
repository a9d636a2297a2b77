#!/usr/bin/python3
# Written by Holdfast. Changes made here are shown as drift and undone by the next apply.
"""pki-renew: keep the certificates of this host good, without its operator.

Each has an issuer beside it that can sign for the same names only. What ends soon is made anew by it and copied to
where it is used (the ledger says where), and who uses it reads it anew, as after an apply.
"""

import fcntl
import grp
import hashlib
import json
import pwd
import re
import subprocess
import sys
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

from holdfast.host import files

CERTIFICATES, LEDGER = Path("/var/lib/holdfast/certificates"), Path("/var/lib/holdfast/ledger.json")
LOCK = Path("/run/holdfast-apply.lock")
# Why the last renewal failed, for `status`.
FAILURE = CERTIFICATES / "failure"
AUTHORITIES = Path("/etc/holdfast/authorities.crt")
LIFE, RENEW_BEFORE = timedelta(days=90), timedelta(days=30)
# Clocks of the other hosts may run behind.
BACKDATE = timedelta(hours=1)
BLOCK = re.compile(r"-----BEGIN ([A-Z ]+)-----.+?-----END \1-----\n", re.DOTALL)
# The names are those of the certificate before; only its key and who signed it are told anew.
SETTINGS = """
[ca]
default_ca = issuer
[issuer]
new_certs_dir = {folder}
database = {folder}/index
rand_serial = yes
default_md = sha256
policy = names
copy_extensions = copy
x509_extensions = keys
[names]
commonName = supplied
[keys]
subjectKeyIdentifier = hash
authorityKeyIdentifier = keyid:always
"""
Data = dict[str, Any]


class Failed(Exception):
    """Something that did not work; the message says what and why."""


def must(*argv: object) -> str:
    """Run a command and return its output. Raises Failed with its last words."""
    words = [str(word) for word in argv]
    try:
        done = subprocess.run(words, capture_output=True, text=True, timeout=90, check=False)
    except subprocess.TimeoutExpired:
        raise Failed(f"{' '.join(words[:3])}: no end within 90 s") from None
    if done.returncode:
        said = (done.stderr or done.stdout).strip().splitlines()[-2:]
        raise Failed(f"{' '.join(words[:3])}: {' / '.join(said)}")
    return done.stdout


def replace(path: Path, text: str, owner: str = "root", group: str = "root", mode: int = 0o600) -> None:
    """Put a file in place atomically and durably."""
    files.replace(path, text, mode, pwd.getpwnam(owner).pw_uid, grp.getgrnam(group).gr_gid)


def ends_soon(certificate: Path) -> bool:
    """Return whether a certificate has less than `RENEW_BEFORE` left."""
    limit = f"{RENEW_BEFORE.total_seconds():.0f}"
    asked = ["openssl", "x509", "-noout", "-checkend", limit, "-in", str(certificate)]
    return subprocess.run(asked, capture_output=True, check=False).returncode != 0


def renew(certificate: Path) -> None:
    """Make a certificate anew, for the same names and a new key. Raises Failed; the old one stays then."""
    issuer, now = certificate.with_suffix(".issuer.pem"), datetime.now(UTC)
    with files.scratch(CERTIFICATES) as folder:
        settings, key, request, fresh = (folder / each for each in ("settings", "key", "request", "certificate"))
        settings.write_text(SETTINGS.format(folder=folder))
        (folder / "index").touch()
        must("openssl", "genpkey", "-algorithm", "EC", "-pkeyopt", "ec_paramgen_curve:P-256", "-out", key)
        copied = ("-x509toreq", "-copy_extensions", "copy", "-in", certificate, "-key", key)
        must("openssl", "x509", *copied, "-out", request)
        life = ("-startdate", f"{now - BACKDATE:%Y%m%d%H%M%SZ}", "-enddate", f"{now + LIFE:%Y%m%d%H%M%SZ}")
        signer = ("-config", settings, "-cert", issuer, "-keyfile", issuer, "-notext", "-batch")
        must("openssl", "ca", *signer, *life, "-in", request, "-out", fresh)
        must("openssl", "verify", "-CAfile", AUTHORITIES, "-untrusted", issuer, fresh)
        replace(certificate, key.read_text() + fresh.read_text() + blocks(issuer, keys=False))


def blocks(path: Path, keys: bool) -> str:
    """Return the private keys in a file, or its certificates."""
    found = BLOCK.finditer(path.read_text())
    return "".join(each.group(0) for each in found if ("KEY" in each.group(1)) == keys)


def filled(part: Data) -> str:
    """Return what a file that holds certificates has to be now."""
    text = str(part["content"])
    for name in part["certificates"]:
        certificate, _, kind = name.rpartition(".")
        text = text.replace(f"@@{name}@@", blocks(CERTIFICATES / f"{certificate}.pem", keys=kind == "key"))
    return text


def digest(text: str) -> str:
    """Return the SHA-256 by which the ledger knows a file."""
    return hashlib.sha256(text.encode()).hexdigest()


def copies(ledger: Data) -> list[Data]:
    """Return all files that hold certificates, as an apply wrote them down."""
    return [entry["part"] for entry in ledger["files"].values() if "part" in entry]


def outdated(ledger: Data) -> list[Data]:
    """Return the files that hold an older certificate. What somebody else changed is left to an apply."""
    return [part for part in copies(ledger) if is_outdated(part, ledger["files"][part["path"]]["sha256"])]


def is_outdated(part: Data, written: str) -> bool:
    """Return whether a file has to be written, or the ledger did not hear of it; ``written``: what it knows."""
    path = Path(part["path"])
    if not path.is_file():
        return False
    present = digest(path.read_text())
    return (present == written) != (present == digest(filled(part)))


def owed(ledger: Data) -> list[str]:
    """Return the units that have yet to read a certificate anew."""
    users = sorted({part["unit"] for part in copies(ledger)})
    return [unit for unit in users if ledger["owed"].get(unit) == "reload"]


def read_ledger() -> Data:
    """Return the ledger; of one that is damaged what it was before."""
    try:
        found: Data = json.loads(LEDGER.read_text())
    except ValueError:
        found = json.loads(LEDGER.with_name("ledger-before.json").read_text())
    return found


def save(ledger: Data) -> None:
    """Write the ledger."""
    replace(LEDGER, json.dumps(ledger, indent=1, sort_keys=True))


def copy(ledger: Data, part: Data) -> None:
    """Write one file anew. The reload is owed before: whatever ends us in between, the next run makes up for it."""
    if part["unit"] and part["effect"] == "reload":
        ledger["owed"].setdefault(part["unit"], "reload")
        save(ledger)
    replace(Path(part["path"]), filled(part), part["owner"], part["group"], part["mode"])
    ledger["files"][part["path"]]["sha256"] = digest(filled(part))
    save(ledger)


def reload(ledger: Data, unit: str) -> None:
    """Let a unit read its files anew. One that is not there yet, as in a boot, does so by itself. Raises Failed."""
    state = must("systemctl", "show", "--property=ActiveState", "--value", "--", unit).strip()
    if state in ("active", "reloading"):
        must("systemctl", "reload-or-restart", "--", unit)
    ledger["owed"].pop(unit)
    save(ledger)


def keep(due: list[Path]) -> list[str]:
    """Renew certificates and do all that follows from it; return what failed. One failure does not keep the rest."""
    ledger, problems = read_ledger(), []

    def trying(work: Callable[..., None], *words: object) -> None:
        try:
            work(*words)
        except (Failed, OSError, LookupError) as error:
            problems.append(str(error) if isinstance(error, Failed) else f"{type(error).__name__}: {error}")

    for certificate in due:
        trying(renew, certificate)
        ledger["files"][str(certificate)]["sha256"] = digest(certificate.read_text())
    for part in outdated(ledger):
        trying(copy, ledger, part)
    for unit in owed(ledger):
        trying(reload, ledger, unit)
    save(ledger)
    return problems


def main() -> int:
    """Look after all certificates; on most days there is nothing to do."""
    own = sorted(path for path in CERTIFICATES.rglob("*.pem") if not path.name.endswith(".issuer.pem"))
    due = [certificate for certificate in own if ends_soon(certificate)]
    ledger = read_ledger()
    problems: list[str] = []
    if due or outdated(ledger) or owed(ledger):
        with LOCK.open("a+") as lock:
            try:
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                print("an apply is at work here; it renews what is due")
                return 0
            problems = keep(due)
    if problems:
        replace(FAILURE, "; ".join(problems) + "\n")
        print(*problems, sep="\n")
        return 1
    files.remove(FAILURE)
    return 0


if __name__ == "__main__":
    sys.exit(main())
