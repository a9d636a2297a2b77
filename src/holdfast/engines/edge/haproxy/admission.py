"""What the balancer needs to admit requests or turn them away: see `docs/explanation/overload.md`."""

from holdfast.core.contract.context import Context
from holdfast.core.contract.kinds import HttpTerms
from holdfast.core.contract.parts import Effect, File, Part, Secret, value_mark
from holdfast.core.contract.templates import render
from holdfast.engines.edge.headers import PASS_COOKIE

PASS_KEY, WAITING_PAGE_SECRET = "edge/pass-key", "edge/waiting-page"
WAITING_PAGE = "/etc/haproxy/waiting.html"
# How long a visitor with a session goes first, and how long one on the waiting page keeps their turn.
PASS_S, TURN_S = 7 * 86400, 3600
TEMPLATE_VALUES = {"pass_cookie": PASS_COOKIE, "pass_s": PASS_S, "turn_s": TURN_S, "waiting_page": WAITING_PAGE}


def admission_parts(context: Context, unit: str) -> tuple[Part, ...]:
    """Return the key that signs passes, and the waiting page."""
    own_page = context.spec.edge.waiting_page
    page = value_mark(WAITING_PAGE_SECRET) if own_page else render(__package__, "waiting.html.j2")
    return (
        Secret(PASS_KEY),
        *((Secret(WAITING_PAGE_SECRET, file=own_page),) if own_page else ()),
        File(WAITING_PAGE, page, unit=unit, effect=Effect.RELOAD),
    )


def fixed_places(context: Context) -> dict[str, float]:
    """Return one edge host's places on each instance, for the applications that have `concurrency`."""
    edge, terms = context.spec.edge, {app.server.component: app.offer.terms for app in context.bindings_of(HttpTerms)}
    # With a floating address, one edge host gets all visitors.
    edge_count = 1 if edge.vip else len(context.spec.hosts_of("edge"))
    return {name: app.concurrency / edge_count for name, app in sorted(terms.items()) if app.concurrency}
