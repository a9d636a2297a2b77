"""``edge-acme begin|renew|answer|hook|sign|export|adopt …``: manage the public certificate on one edge host.

begin     install a first certificate: that of another edge host, or else the one from the cluster's own CA
renew     renew the certificate if that is due; with --scheduled, back off after failures
answer    answer another edge host, whose connection is on standard input
hook      handle one of dehydrated's hook events for the DNS-01 challenge
sign      sign standard input with the key in a file, for dehydrated to register an account
export    print the certificate and its key, for the cluster that takes over from this one
adopt     serve such a certificate, read from standard input, until this cluster can order its own
"""

import socket
import sys
from dataclasses import replace
from pathlib import Path

from holdfast.host import files, records
from holdfast.host.errors import HostError

from . import authority, dns01, exchange, renewal, store
from .certificates import Bundle
from .settings import AcmeSettings

# The old cluster's hosts still know the key of an adopted certificate, so it should be replaced soon. This value
# ensures that: it never equals `AcmeSettings.generation`, and a certificate with a different value is renewed.
ADOPTED_GENERATION = "adopted"


def _renew(settings: AcmeSettings, is_scheduled: bool) -> None:
    """Run a renewal. A failure does not harm the host, so it is not raised, but recorded for `holdfast status`."""
    try:
        reason = renewal.renew(settings, is_scheduled)
    except (HostError, OSError) as error:
        reason = str(error)
    if reason:
        files.replace(settings.failure_file, reason + "\n")
        print(reason)
    else:
        files.remove(settings.failure_file)


def main(settings_file: str, verb: str, *args: str) -> None:
    """Run the subcommand ``verb``. Raises HostError."""
    settings = records.read(AcmeSettings, Path(settings_file))
    match verb:
        case "begin":
            # This runs before the edge starts, so that a new host serves its peers' public certificate at once.
            exchange.survey_peers(settings)
            store.link_internal_certificate(settings)
        case "renew":
            _renew(settings, is_scheduled="--scheduled" in args)
        case "answer":
            exchange.serve(settings, socket.socket(fileno=0))
        case "hook" if settings.dns:
            dns01.handle_hook_event(settings.dns, args[0], args[1:])
        case "sign":
            sys.stdout.buffer.write(authority.sign_account_binding(Path(args[0]), sys.stdin.buffer.read()))
        case "export" if certificate := store.find_best_certificate(settings):
            print(records.to_json(certificate.bundle))
        case "adopt":
            bundle = records.parse(Bundle, sys.stdin.read())
            bundle = replace(bundle, authority=settings.authority, generation=ADOPTED_GENERATION)
            if not store.install_best_certificate(settings, [bundle]):
                raise HostError("the certificate is for other domains")


if __name__ == "__main__":
    main(*sys.argv[1:])
