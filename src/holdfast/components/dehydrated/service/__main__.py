"""``edge-acme begin|renew|answer|hook …``: the public certificate on one edge host."""

import socket
import sys
from pathlib import Path

from holdfast.host import files, records
from holdfast.host.errors import Failed

from . import dns01, exchange, renewal, store
from .settings import Settings


def _renew(settings: Settings) -> None:
    """A failure is for `holdfast status` to tell: the host is as well as before."""
    try:
        why = renewal.renew(settings)
    except (Failed, OSError) as error:
        why = str(error)
    if why:
        files.replace(settings.failure, why + "\n")
        print(why)
    else:
        files.remove(settings.failure)


def main(file: str, verb: str, *words: str) -> None:
    """Do what the verb says. Raises Failed."""
    settings = records.read(Settings, Path(file))
    match verb:
        case "begin":
            # Before the edge starts, so that a new host never shows visitors the cluster's own certificate.
            exchange.survey(settings)
            store.show_own(settings)
        case "renew":
            _renew(settings)
        case "answer":
            exchange.serve(settings, socket.socket(fileno=0))
        case "hook" if settings.dns:
            dns01.hook(settings.dns, words[0], words[1:])


if __name__ == "__main__":
    try:
        main(*sys.argv[1:])
    except Failed as failure:
        sys.exit(str(failure))
