"""pki-renew: renew this host's certificates without an operator.

Each certificate has its own issuing CA, which can sign only for that certificate's names.

The *ledger* is the host's record of the files that `holdfast apply` has written. It lists the files that contain
a copy of each certificate. After a renewal, these files are rewritten, and the units that read them are reloaded.
"""

import grp
import pwd
import sys
from collections.abc import Callable
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from holdfast.host import certificates, commands, files
from holdfast.host.certificates import BACKDATE, LIFETIME, RENEW_BEFORE
from holdfast.host.errors import HostError
from holdfast.host.ledger import APPLY_LOCK, Ledger, read_ledger, text_digest, write_ledger
from holdfast.host.locks import LockBusyError, hold_lock

# This file has the error of the last renewal, for `holdfast status`.
FAILURE_FILE = certificates.FOLDER / "failure"
AUTHORITIES = Path("/etc/holdfast/authorities.crt")
# The timeout for each call of openssl and systemctl.
TIMEOUT_S = 90.0
# The settings of `openssl ca`. The names are copied from the previous certificate; only the key and signer are new.
OPENSSL_CONFIG = """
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
# The ledger's description of a file: its path, owner and mode, the unit that reads it, and its content, in which a
# placeholder @@NAME@@ stands for each certificate.
FilePart = dict[str, Any]


def openssl(*arguments: str | Path) -> None:
    """Run openssl. Raises HostError."""
    result = commands.run(("openssl", *arguments), TIMEOUT_S)
    # Name the subcommand in the error message.
    result._replace(program=f"openssl {arguments[0]}").stdout_or_raise()


def write_file(path: Path, text: str, owner: str = "root", group: str = "root", mode: int = 0o600) -> None:
    """Write a file atomically and durably."""
    files.replace(path, text, mode, pwd.getpwnam(owner).pw_uid, grp.getgrnam(group).gr_gid)


def expires_soon(certificate: Path) -> bool:
    """Return whether a certificate has less than `RENEW_BEFORE` left."""
    renew_before_s = f"{RENEW_BEFORE.total_seconds():.0f}"
    return not commands.run(
        ("openssl", "x509", "-noout", "-checkend", renew_before_s, "-in", certificate), TIMEOUT_S
    ).ok


def renew(certificate: Path) -> None:
    """Renew a certificate with the same names and a new key. Raises HostError, leaving the old one in place."""
    issuer, now = certificate.with_suffix(".issuer.pem"), datetime.now(UTC)
    with files.temporary_folder(certificates.FOLDER) as folder:
        settings, key, request = folder / "settings", folder / "key", folder / "request"
        new_certificate = folder / "certificate"
        settings.write_text(OPENSSL_CONFIG.format(folder=folder))
        (folder / "index").touch()
        openssl("genpkey", "-algorithm", "EC", "-pkeyopt", "ec_paramgen_curve:P-256", "-out", key)
        request_options = ("-x509toreq", "-copy_extensions", "copy", "-in", certificate, "-key", key)
        openssl("x509", *request_options, "-out", request)
        validity = ("-startdate", f"{now - BACKDATE:%Y%m%d%H%M%SZ}", "-enddate", f"{now + LIFETIME:%Y%m%d%H%M%SZ}")
        signer = ("-config", settings, "-cert", issuer, "-keyfile", issuer, "-notext", "-batch")
        openssl("ca", *signer, *validity, "-in", request, "-out", new_certificate)
        openssl("verify", "-CAfile", AUTHORITIES, "-untrusted", issuer, new_certificate)
        chain = new_certificate.read_text() + certificates.read_pem_blocks(issuer, private_keys=False)
        write_file(certificate, key.read_text() + chain)


def render_content(part: FilePart) -> str:
    """Return a file's content with the current certificates filled in. Raises HostError."""
    text = str(part["content"])
    for name in part["certificates"]:
        text = text.replace(f"@@{name}@@", certificates.read_placeholder_value(name))
    return text


def certificate_files(ledger: Ledger) -> list[FilePart]:
    """Return the ledger's descriptions of all files that hold certificates. Only those files have a "part" key."""
    return [entry["part"] for entry in ledger["files"].values() if "part" in entry]


def outdated_files(ledger: Ledger) -> list[FilePart]:
    """Return the files that hold an older certificate, except files that someone else has edited."""
    return [part for part in certificate_files(ledger) if is_outdated(part, ledger["files"][part["path"]]["sha256"])]


def is_outdated(part: FilePart, recorded_digest: str) -> bool:
    """Return whether a file needs rewriting, or was rewritten without an update of the ledger's digest."""
    path = Path(part["path"])
    if not (actual_digest := files.digest_of(path)):
        return False
    matches_ledger = actual_digest == recorded_digest
    has_current_content = actual_digest == text_digest(render_content(part))
    # A file for which both are false was edited by someone else, and is left alone.
    needs_rewrite = matches_ledger and not has_current_content
    needs_ledger_update = has_current_content and not matches_ledger
    return needs_rewrite or needs_ledger_update


def pending_reloads(ledger: Ledger) -> list[str]:
    """Return the units that still have to reload a certificate. The ledger lists them under "owed"."""
    units = sorted({part["unit"] for part in certificate_files(ledger)})
    return [unit for unit in units if ledger["owed"].get(unit) == "reload"]


def update_file(ledger: Ledger, part: FilePart) -> None:
    """Rewrite one file. The pending reload is recorded first, so the next run completes it after an interruption."""
    if part["unit"] and part["effect"] == "reload":
        ledger["owed"].setdefault(part["unit"], "reload")
        write_ledger(ledger)
    write_file(Path(part["path"]), render_content(part), part["owner"], part["group"], part["mode"])
    ledger["files"][part["path"]]["sha256"] = text_digest(render_content(part))
    write_ledger(ledger)


def reload(ledger: Ledger, unit: str) -> None:
    """Reload a unit if it is active. An inactive unit reads the new files when it starts. Raises HostError."""
    state = commands.systemctl("show", "--property=ActiveState", "--value", "--", unit, timeout_s=TIMEOUT_S)
    if state.stdout_or_raise().strip() in ("active", "reloading"):
        result = commands.systemctl("reload-or-restart", "--", unit, timeout_s=TIMEOUT_S)
        if not result.ok:
            raise HostError(f"cannot reload {unit}: {result.failure}")
    ledger["owed"].pop(unit)
    write_ledger(ledger)


def renew_all(due_certificates: list[Path]) -> list[str]:
    """Renew certificates, update their files and reload units. Continue after failures, and return the errors."""
    ledger, problems = read_ledger(), []

    def attempt(action: Callable[..., None], *arguments: object) -> None:
        try:
            action(*arguments)
        except (HostError, OSError, LookupError) as error:
            problems.append(str(error) if isinstance(error, HostError) else f"{type(error).__name__}: {error}")

    for certificate in due_certificates:
        attempt(renew, certificate)
        ledger["files"][str(certificate)]["sha256"] = text_digest(certificate.read_text())
    for part in outdated_files(ledger):
        attempt(update_file, ledger, part)
    for unit in pending_reloads(ledger):
        attempt(reload, ledger, unit)
    write_ledger(ledger)
    return problems


def main() -> int:
    """Renew the certificates that are due, and return the exit code. On most days there is nothing to do."""
    host_certificates = sorted(
        path for path in certificates.FOLDER.rglob("*.pem") if not path.name.endswith(".issuer.pem")
    )
    due_certificates = [certificate for certificate in host_certificates if expires_soon(certificate)]
    ledger = read_ledger()
    problems: list[str] = []
    if due_certificates or outdated_files(ledger) or pending_reloads(ledger):
        try:
            with hold_lock(APPLY_LOCK, timeout_s=0):
                problems = renew_all(due_certificates)
        except LockBusyError:
            print("holdfast apply is running on this host, and will renew the certificates that are due")
            return 0
    if problems:
        write_file(FAILURE_FILE, "; ".join(problems) + "\n")
        print(*problems, sep="\n")
        return 1
    files.remove(FAILURE_FILE)
    return 0


if __name__ == "__main__":
    sys.exit(main())
