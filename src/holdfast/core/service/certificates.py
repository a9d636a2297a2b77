"""Check and install a server's certificates, and insert them into the engines' files."""

import re
import time
from pathlib import Path

from holdfast.core.service.names import local_host_lines
from holdfast.core.service.processes import ask
from holdfast.core.service.protocol import Data
from holdfast.host import certificates
from holdfast.host.certificates import certificate_paths
from holdfast.host.files import digest_of, make_folder, replace
from holdfast.host.ledger import Ledger, text_digest, write_ledger

# The placeholder for the server's own lines in /etc/hosts (`holdfast.core.contract.parts.OWN_NAMES`). Like the
# placeholders for certificates, it is filled in on the server.
OWN_NAMES = "host/names"


def inspect_certificates(parts: list[Data]) -> dict[str, Data]:
    """Return the state of each certificate, by the key of its part.

    The state is {} if the certificate exists, has the right issuer, and stays valid for another ``renew_s`` seconds.
    """
    valid_names = find_valid_certificates([part for part in parts if _certificate_path(part).is_file()])
    return {part["key"]: _certificate_state(part, valid_names) for part in parts}


def find_valid_certificates(parts: list[Data]) -> set[str]:
    """Return the names of the certificates that stay valid long enough, checking all with one openssl call.

    If any certificate is unreadable, the result is empty.
    """
    if not parts:
        return set()
    paths = [str(_certificate_path(part)) for part in parts]
    until_s = time.time() + max(part["renew_s"] for part in parts)
    # Each certificate is passed as its own trust anchor, so only its validity period is checked.
    trusted = [arg for path in paths for arg in ("-trusted", path)]
    result = ask(["openssl", "verify", "-partial_chain", "-attime", f"{until_s:.0f}", *trusted, *paths])
    output_lines = set(result.stdout.splitlines())
    return {part["name"] for part, path in zip(parts, paths, strict=True) if f"{path}: OK" in output_lines}


def _certificate_path(part: Data) -> Path:
    certificate, _issuer = certificate_paths(part["name"])
    return certificate


def _certificate_state(part: Data, valid_names: set[str]) -> Data:
    certificate, issuer = certificate_paths(part["name"])
    if not (certificate.is_file() and issuer.is_file()):
        return {"state": "absent"}
    if digest_of(issuer) != part["issuer"]:
        return {"state": "differs", "reason": "issued for other names, or by another CA"}
    if part["name"] in valid_names:
        return {}
    result = ask(
        ["openssl", "x509", "-noout", "-enddate", "-checkend", f"{part['renew_s']:.0f}", "-in", str(certificate)]
    )
    if result.ok:
        return {}
    end = re.search(r"notAfter=(.+)", result.stdout)
    return {"state": "differs", "reason": f"expires {end.group(1)}" if end else "cannot be read"}


def install_certificate(ledger: Ledger, member: str, part: Data) -> None:
    """Install a new certificate and its issuer.

    The issuer is written last, because `inspect_certificates` assumes that both files are new if the issuer matches.
    """
    certificate, issuer = certificate_paths(part["name"])
    make_folder(certificates.FOLDER, 0o700, 0, 0)
    for path, text in ((certificate, part["pem"]), (issuer, part["issuer"])):
        ledger["files"][str(path)] = {"sha256": text_digest(text), "member": member}
        write_ledger(ledger)
        replace(path, text.encode(), 0o600, 0, 0)


def fill_server_values(part: Data) -> str:
    """Return a file's content with the server's own values filled in. Raises HostError if a value is missing.

    The part's ``certificates`` lists the placeholders to fill in: those for certificates, and possibly `OWN_NAMES`.
    """
    text: str = part["content"]
    for name in part.get("certificates", []):
        value = local_host_lines(text) if name == OWN_NAMES else certificates.read_placeholder_value(name)
        text = text.replace(f"@@{name}@@", value)
    return text


def has_certificate(part: Data) -> bool:
    """Return whether a file embeds a certificate, and so changes when the certificate is renewed."""
    return any(name != OWN_NAMES for name in part.get("certificates", []))
