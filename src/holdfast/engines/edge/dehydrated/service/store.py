"""Store this host's certificate and install it for the edge."""

import time
from collections.abc import Iterable
from pathlib import Path

from holdfast.host import commands, files, locks, records

from . import authority
from .certificates import Bundle, IssuedCertificate, choose_best_certificate, parse_bundle
from .renewal_info import with_renewal_info
from .settings import AcmeSettings, EdgeSettings

LOCK_FILE, TIMEOUT_S = "store.lock", 120.0


def find_best_certificate(
    settings: AcmeSettings, peer_bundles: Iterable[Bundle | None] = ()
) -> IssuedCertificate | None:
    """Return the best of this host's certificates and ``peer_bundles``. Raises HostError.

    The last ordered certificate counts even if the power failed before it was installed.
    """
    bundles = {_read_installed(settings), authority.read_last_ordered(settings), *peer_bundles}
    parsed = (parse_bundle(bundle) for bundle in bundles if bundle)
    certificates = (with_renewal_info(settings, certificate) for certificate in parsed if certificate)
    return choose_best_certificate(certificates, settings.authority, settings.names, time.time(), settings.generation)


def install_best_certificate(
    settings: AcmeSettings, peer_bundles: Iterable[Bundle | None] = ()
) -> IssuedCertificate | None:
    """Install the best available certificate for the edge, and return it. Raises HostError."""
    with locks.hold_lock(settings.state_dir / LOCK_FILE, TIMEOUT_S):
        certificate = find_best_certificate(settings, peer_bundles)
        installed_bundle = _read_installed(settings) if _combined_pem(settings.edge).exists() else None
        if certificate and certificate.bundle != installed_bundle:
            _install(settings.edge, certificate.bundle)
            records.write(_state_file(settings), certificate.bundle, mode=0o600)
            if certificate.covered_domains(settings.names) == settings.names:
                files.remove(settings.failure_file)
            print(f"a new public certificate is in use, for {', '.join(sorted(certificate.names))}")
        return certificate


def link_internal_certificate(settings: AcmeSettings) -> None:
    """Serve the certificate from the cluster's own CA until there is a public one."""
    edge = settings.edge
    with locks.hold_lock(settings.state_dir / LOCK_FILE, TIMEOUT_S):
        for path, internal_path in ((edge.key, edge.internal_key), (edge.certificate, edge.internal_certificate)):
            if not path.exists():
                files.link(path, str(internal_path))


def _install(edge: EdgeSettings, bundle: Bundle) -> None:
    """Install a bundle. Key and certificate share one file, so a power cut cannot leave a mismatched pair."""
    combined_file, paths = _combined_pem(edge), (edge.key, edge.certificate)
    # The first time, fill the combined file with the key and certificate that are in use. The two paths then lead to
    # a matching pair even while they are relinked, one after the other.
    if not combined_file.exists() and all(path.exists() for path in paths):
        files.replace(combined_file, "\n".join(path.read_text() for path in paths), mode=0o600)
    for path in paths:
        files.link(path, combined_file.name)
    files.replace(combined_file, f"{bundle.key}\n{bundle.chain}", mode=0o600)
    commands.systemctl("try-reload-or-restart", edge.unit).stdout_or_raise()


def _combined_pem(edge: EdgeSettings) -> Path:
    return edge.certificate.with_suffix(".pem")


def _state_file(settings: AcmeSettings) -> Path:
    return settings.state_dir / "installed.json"


def _read_installed(settings: AcmeSettings) -> Bundle | None:
    return records.read_or(Bundle, _state_file(settings), None)
