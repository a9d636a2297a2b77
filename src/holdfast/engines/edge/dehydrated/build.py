"""The parts that obtain and renew the cluster's public certificate on an edge host, unattended."""

import json
import shlex
from collections.abc import Iterator

from holdfast.config.options.acme import AcmeAccount, AcmeDns
from holdfast.config.spec import EdgeOptions, Host, Layer, Spec
from holdfast.core.contract.context import Context, Declaration, Need, Offer, Peer
from holdfast.core.contract.kinds import EdgeTerms, PublicCertificateTerms
from holdfast.core.contract.parts import (
    GENERATION,
    Directory,
    Effect,
    File,
    Package,
    Part,
    Secret,
    Step,
    escape_marks,
    running_unit,
    value_mark,
)
from holdfast.core.contract.programs import LIBRARY, launcher_file
from holdfast.core.contract.templates import render

# The folder of the certificate that visitors see. Until a public certificate is issued, `CERTIFICATE` and `KEY` are
# links to the certificate and key from the cluster's own CA.
CERTIFICATE_FOLDER = "/etc/holdfast/public"
CERTIFICATE, KEY = f"{CERTIFICATE_FOLDER}/edge.crt", f"{CERTIFICATE_FOLDER}/edge.key"
STATE_DIR = "/var/lib/dehydrated"
CHALLENGES_DIR, FAILURE_FILE = f"{STATE_DIR}/challenges", f"{STATE_DIR}/failure"
CONFIG = "/etc/dehydrated/holdfast.sh"
ACME_FOLDER = "/etc/holdfast/acme"
SETTINGS, DNS_KEY = f"{ACME_FOLDER}/settings.json", f"{ACME_FOLDER}/dns.key"
ACCOUNT_KEY = f"{ACME_FOLDER}/account.key"
NAME = "edge-acme"
PROGRAM, HOOK = f"{LIBRARY}/{NAME}", f"{LIBRARY}/{NAME}-hook"
SERVICE, TIMER = f"{NAME}.service", f"{NAME}.timer"
# The timer starts this one, which backs off after failures. `SERVICE` is for operators, and tries at once.
SCHEDULED_SERVICE = f"{NAME}-scheduled.service"
TLS_IDENTITY, PORT = "acme", 7904
DNS_KEY_SECRET, ACCOUNT_KEY_SECRET = "edge/acme-dns", "edge/acme-account"


def place(_spec: Spec, layer: Layer) -> tuple[str, ...]:
    """Return every edge host if the option ``acme`` is set, because any of them may have to order a certificate."""
    return layer.hosts if EdgeOptions.of(layer).acme else ()


def declare(_spec: Spec, _layer: Layer, _host: Host) -> Declaration:
    """Offer the certificate to the edge on this host, and share it with the edge hosts of both sites."""
    terms = PublicCertificateTerms(CERTIFICATE, KEY, CHALLENGES_DIR, (PROGRAM, "export"), (PROGRAM, "adopt"))
    entry = Need("entry", scope="here", starts_first=False, connects=False)
    peer = Peer(PORT, "the public certificate", between_sites=True)
    return Declaration((Offer(terms, PORT),), (entry,), (peer,), identities=(TLS_IDENTITY,))


def build(context: Context) -> tuple[Part, ...]:
    """Return the parts of one edge host."""
    options = EdgeOptions.of(context.layer)
    text = escape_marks(json.dumps(make_settings(context), indent=1) + "\n")
    # The value of "generation" (see `AcmeSettings`) is stored in the vault, so the text gets a placeholder that an
    # apply fills in. The placeholder is inserted last, because `escape_marks` would turn it into literal text.
    text = text.replace('"generation": ""', f'"generation": "{value_mark(GENERATION)}"')
    exists_check = ("test", "-e", CERTIFICATE, "-o", "-L", CERTIFICATE)
    return (
        *map(Package, ("dehydrated", "openssl", "python3")),
        *map(Directory, ("/etc/dehydrated", STATE_DIR, CHALLENGES_DIR, CERTIFICATE_FOLDER)),
        Directory(ACME_FOLDER, mode=0o700),
        *_identity_parts(context.host),
        launcher_file(PROGRAM, "dehydrated", SETTINGS),
        *(_dns_parts(options.acme_dns) if options.acme_dns else ()),
        *(_account_parts(options.acme_account) if options.acme_account else ()),
        _renewal_trigger_file(CONFIG, _render_config(options)),
        _renewal_trigger_file(SETTINGS, text),
        Step("a certificate to begin with", (PROGRAM, "begin"), exists_check, timeout_s=180.0),
        *_unit_parts(context.host),
    )


def make_settings(context: Context) -> dict[str, object]:
    """Return the JSON form of `AcmeSettings`, which the program in `service/` reads."""
    spec, options = context.spec, EdgeOptions.of(context.layer)
    edge, dns = context.bindings_of(EdgeTerms)[0].offer.terms, options.acme_dns
    other_site_hosts = spec.other_site.hosts_of("edge") if spec.other_site else ()
    hosts = (*context.peers, *map(spec.host, other_site_hosts))
    return {
        "host": context.host.name,
        "peers": {host.name: host.address for host in hosts if host != context.host},
        "port": PORT,
        "tls": ACME_FOLDER,
        "names": spec.domains,
        "authority": options.acme_server,
        "generation": "",
        "config": CONFIG,
        "state": STATE_DIR,
        "edge": {
            "unit": edge.unit,
            "certificate": CERTIFICATE,
            "key": KEY,
            "own_certificate": edge.certificate,
            "own_key": edge.key,
        },
        "dns": {"server": dns.server or "", "command": dns.command or "", "key": DNS_KEY} if dns else None,
    }


def _render_config(options: EdgeOptions) -> str:
    mail = escape_marks(shlex.quote(options.acme))
    server = escape_marks(shlex.quote(options.acme_server or "letsencrypt"))
    paths = {"state": STATE_DIR, "challenges": CHALLENGES_DIR, "hook": HOOK if options.acme_dns else ""}
    paths |= {"program": PROGRAM, "account_key": ACCOUNT_KEY}
    return render(__package__, "config.sh.j2", mail=mail, server=server, account=options.acme_account, **paths)


def _identity_parts(host: Host) -> Iterator[Part]:
    yield File(f"{ACME_FOLDER}/ca.crt", value_mark(f"pki/ca/{TLS_IDENTITY}.crt"))
    yield File(f"{ACME_FOLDER}/host.crt", value_mark(f"pki/{TLS_IDENTITY}/{host.name}.crt"))
    yield File.private(f"{ACME_FOLDER}/host.key", value_mark(f"pki/{TLS_IDENTITY}/{host.name}.key"), "root")


def _dns_parts(dns: AcmeDns) -> Iterator[Part]:
    yield from map(Package, dict.fromkeys(("bind9-dnsutils", *dns.packages)))
    if dns.key:
        yield Secret(DNS_KEY_SECRET, file=dns.key)
    yield _renewal_trigger_file(DNS_KEY, value_mark(DNS_KEY_SECRET) if dns.key else "", sensitive=True)
    yield launcher_file(HOOK, "dehydrated", SETTINGS, "hook")


def _account_parts(account: AcmeAccount) -> Iterator[Part]:
    yield Secret(ACCOUNT_KEY_SECRET, file=account.key)
    yield _renewal_trigger_file(ACCOUNT_KEY, value_mark(ACCOUNT_KEY_SECRET), sensitive=True)


def _renewal_trigger_file(path: str, content: str, sensitive: bool = False) -> File:
    """Return a file that triggers a renewal run when it changes."""
    return File(path, content, mode=0o600, unit=TIMER, effect=Effect.RESTART, sensitive=sensitive)


def _unit_parts(host: Host) -> Iterator[Part]:
    for unit, options in ((SERVICE, ""), (SCHEDULED_SERVICE, " --scheduled")):
        text = render(__package__, "acme.service.j2", program=PROGRAM, options=options)
        yield File(f"/etc/systemd/system/{unit}", text)
    text = render(__package__, "peers@.service.j2", program=PROGRAM, writable=(STATE_DIR, CERTIFICATE_FOLDER))
    yield File(f"/etc/systemd/system/{NAME}-peers@.service", text)
    socket = render(__package__, "peers.socket.j2", address=host.address, port=PORT)
    yield from running_unit(f"{NAME}-peers.socket", socket)
    yield from running_unit(TIMER, render(__package__, "acme.timer.j2", service=SCHEDULED_SERVICE))
