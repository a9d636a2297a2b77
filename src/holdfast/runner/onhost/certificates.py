"""Checking and installing the certificates of a server, and filling them into the files of engines."""

import re
import time

from holdfast.host import certificates
from holdfast.host.certificates import paths_of
from holdfast.host.files import digest_of, make_folder, replace
from holdfast.host.ledger import Ledger, text_digest, write_ledger
from holdfast.runner.onhost.names import own_names
from holdfast.runner.onhost.processes import ask
from holdfast.runner.onhost.protocol import Data

# The one value besides certificates that only the server knows (`holdfast.model.parts.OWN_NAMES`).
OWN_NAMES = "host/names"


def look_certificates(parts: list[Data]) -> dict[str, Data]:
    """Return by key how certificates are: there, of the right issuer, and good for long enough, or not."""
    lasting = lasting_ones([part for part in parts if paths_of(part["name"])[0].is_file()])
    return {part["key"]: _looked(part, lasting) for part in parts}


def lasting_ones(parts: list[Data]) -> set[str]:
    """Return the names of certificates that are good for as long as their parts want, by one question for all.

    One that cannot be read makes the answer empty.
    """
    if not parts:
        return set()
    own = [str(paths_of(part["name"])[0]) for part in parts]
    until_s = time.time() + max(part["renew_s"] for part in parts)
    # Each is trusted itself, so only its time counts.
    trusted = [word for path in own for word in ("-trusted", path)]
    done = ask(["openssl", "verify", "-partial_chain", "-attime", f"{until_s:.0f}", *trusted, *own])
    good = set(done.stdout.splitlines())
    return {part["name"] for part, path in zip(parts, own, strict=True) if f"{path}: OK" in good}


def _looked(part: Data, lasting: set[str]) -> Data:
    own, issuer = paths_of(part["name"])
    if not (own.is_file() and issuer.is_file()):
        return {"state": "absent"}
    if digest_of(issuer) != part["issuer"]:
        return {"state": "differs", "why": "for other names, or of another authority"}
    if part["name"] in lasting:
        return {}
    done = ask(["openssl", "x509", "-noout", "-enddate", "-checkend", f"{part['renew_s']:.0f}", "-in", str(own)])
    if done.ok:
        return {}
    end = re.search(r"notAfter=(.+)", done.stdout)
    return {"state": "differs", "why": f"ends {end.group(1)}" if end else "cannot be read"}


def put_certificate(ledger: Ledger, member: str, part: Data) -> None:
    """Put a fresh certificate and its issuer in place; the issuer last, for looking trusts it."""
    own, issuer = paths_of(part["name"])
    make_folder(certificates.FOLDER, 0o700, 0, 0)
    for path, text in ((own, part["pem"]), (issuer, part["issuer"])):
        ledger["files"][str(path)] = {"sha256": text_digest(text), "member": member}
        write_ledger(ledger)
        replace(path, text.encode(), 0o600, 0, 0)


def filled(part: Data) -> str:
    """Return the content of a file with what only this server knows. Raises Failed when one is missing."""
    text: str = part["content"]
    for name in part.get("certificates", []):
        text = text.replace(f"@@{name}@@", own_names(text) if name == OWN_NAMES else certificates.value_of(name))
    return text


def has_certificate(part: Data) -> bool:
    """Return whether a file changes when a certificate is renewed."""
    return any(name != OWN_NAMES for name in part.get("certificates", []))
