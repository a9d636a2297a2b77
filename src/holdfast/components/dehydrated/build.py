"""What gets certificates on one edge host, and renews them without anybody."""

from holdfast.model.component import Context, Declaration, Need, Offer
from holdfast.model.parts import Directory, File, Package, Part, Step, Unit, literal
from holdfast.model.quoting import sh
from holdfast.model.spec import EntryOptions, Host, Layer, Spec
from holdfast.model.templates import program, render
from holdfast.model.terms import EntryTerms, PublicCertificateTerms

# Where the certificate is that visitors see; until there is one it leads to that of the cluster's own CA.
FOLDER = "/etc/holdfast/public"
CERTIFICATE, KEY = f"{FOLDER}/edge.crt", f"{FOLDER}/edge.key"
STATE = "/var/lib/dehydrated"
CHALLENGES, FAILURE = f"{STATE}/challenges", f"{STATE}/failure"
CONFIG = "/etc/dehydrated/holdfast.sh"
RENEW = "/usr/local/lib/holdfast/edge-acme"
CHOOSE = f"{RENEW}-names.py"
SERVICE, TIMER = "edge-acme.service", "edge-acme.timer"
# Nothing listens there: the edge itself answers the authority.
PORT = 7904


def place(_spec: Spec, layer: Layer) -> tuple[str, ...]:
    """Return every edge host when the file has a mail address for the authority: each gets its own certificate."""
    return layer.hosts if EntryOptions.of(layer).acme else ()


def declare(_spec: Spec, _layer: Layer, _host: Host) -> Declaration:
    """Offers the edge on its host a certificate, and the directory with answers to the authority."""
    terms = PublicCertificateTerms(certificate=CERTIFICATE, key=KEY, challenges=CHALLENGES)
    entry = Need("entry", scope="here", first=False, flow=False)
    return Declaration((Offer(terms, PORT),), (entry,))


def build(context: Context) -> tuple[Part, ...]:
    """Return the parts of one edge host."""
    options = EntryOptions.of(context.layer)
    terms = context.bound(EntryTerms)[0].offer.terms
    config = {"mail": literal(sh(options.acme)), "server": literal(sh(options.acme_server or "letsencrypt"))}
    renew = render(
        __package__,
        "renew.sh.j2",
        config=CONFIG,
        state=STATE,
        failure=FAILURE,
        folder=FOLDER,
        certificate=CERTIFICATE,
        key=KEY,
        unit=terms.unit,
        own_certificate=terms.certificate,
        own_key=terms.key,
        names=context.spec.domains,
        choose=CHOOSE,
    )
    return (
        Package("dehydrated"),
        Package("python3"),
        Directory("/etc/dehydrated"),
        Directory("/usr/local/lib/holdfast"),
        File(CONFIG, render(__package__, "config.sh.j2", state=STATE, challenges=CHALLENGES, **config)),
        File(RENEW, renew, mode=0o755),
        File(CHOOSE, program(__package__, "names")),
        File(f"/etc/systemd/system/{SERVICE}", render(__package__, "acme.service.j2", program=RENEW)),
        File(f"/etc/systemd/system/{TIMER}", render(__package__, "acme.timer.j2")),
        Step("a certificate to begin with", (RENEW, "begin"), ("test", "-e", CERTIFICATE, "-o", "-L", CERTIFICATE)),
        Unit(TIMER),
    )
