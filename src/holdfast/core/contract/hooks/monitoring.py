"""How engines expose their metrics, together with the alerts that are based on them."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Annotated, ClassVar

from pydantic import Field

from holdfast.config.fields import Section, matching
from holdfast.config.spec import Options, Spec
from holdfast.core.contract.hooks.alerts import Alert
from holdfast.core.contract.kinds import Terms

UserName = Annotated[str, matching("[a-z][a-z0-9-]{0,31}", "a name of lower-case letters, digits and '-'")]
WebUrl = Annotated[str, matching(r"https?://[\w.:/~%?&=+-]+", "a URL such as https://example.org/runbook.html")]


class Page(Section):
    """Settings of the web console."""

    users: tuple[UserName, ...] = Field(
        default=("admin",), min_length=1, description="The users of the console; each gets a password."
    )
    public: bool = Field(
        default=False,
        description="Whether users can log in to the console on port 8443 of the floating address. Otherwise only "
        "`holdfast show console` opens it, over SSH.",
    )


class Check(Section):
    """A URL of one of your applications that the servers request through the edge, three times a minute."""

    url: WebUrl = Field(description="The URL. Requesting it must change nothing.")
    status: int | None = Field(
        default=None, ge=200, le=499, description="The expected status. By default it is any 2xx, after redirects."
    )
    contains: str = Field(default="", description="Text that the answer must contain.")


# The console's port, on the floating address and on its hosts.
PAGE_PORT = 8443


class MonitoringOptions(Options):
    """Options that all metrics engines share."""

    page: Page = Field(default=Page(), description="Settings of the web console.")
    checks: tuple[Check, ...] = Field(
        default=(),
        max_length=20,
        description="URLs that the servers request. Each has `url`, and optionally `status` (by default any 2xx, "
        "after redirects) and `contains`, a text in the answer.",
    )
    runbook_url: WebUrl = Field(
        default="",
        description="Where you have published the output of `holdfast runbook --html`; alerts link to it. By default "
        "they link to the console, if `page.public` is set.",
    )

    @property
    def has_alert_receiver(self) -> bool:
        """Whether alerts are delivered to a person."""
        return False

    @property
    def has_heartbeat(self) -> bool:
        """Whether an external service notices when the monitoring itself is down."""
        return False


@dataclass(frozen=True, slots=True)
class Chart:
    """A chart: its title, the unit of its values, and a PromQL expression that gives one series per host.

    In the expression, ``$range`` stands for the interval between two points.
    """

    title: str
    unit: str
    expression: str


@dataclass(frozen=True, slots=True)
class Limit:
    """A resource that can run out.

    - ``title``: the display name. ``{host}`` and other placeholders in it are filled from the labels of the result.
    - ``usage_expression``: a PromQL expression for the used fraction, from 0 to 1.
    """

    title: str
    usage_expression: str


@dataclass(frozen=True, slots=True)
class MetricsTerms(Terms):
    """Metrics that an engine exposes over TLS to clients with a metrics certificate.

    - ``alerts``: the alerts on these metrics.
    - ``records``: recording rules. Each gives an expression an engine-neutral name, for use by other components.
    - ``charts`` and ``limits``: how the console displays the metrics.
    - ``job``: the name of the scrape job, if that is not the member's name.
    - ``no_client_certificate``: whether the scraper must connect without its certificate. Set it for an engine that
      requires no client certificate, and would reject the scraper's.
    """

    kind: ClassVar[str] = "metrics"
    alerts: tuple[Alert, ...] = ()
    records: Mapping[str, str] = field(default_factory=dict)
    charts: tuple[Chart, ...] = ()
    limits: tuple[Limit, ...] = ()
    path: str = "/metrics"
    job: str = ""
    no_client_certificate: bool = False


@dataclass(frozen=True, slots=True)
class OwnMetricsTerms(Terms):
    """The metrics that an application exposes itself, at ``path`` and under the host name ``host_header``."""

    kind: ClassVar[str] = "own-metrics"
    path: str
    host_header: str


@dataclass(frozen=True, slots=True)
class ScrapeRouteTerms(Terms):
    """The ``path`` at which clients with a metrics certificate get the `OwnMetricsTerms` of a layer on this host."""

    kind: ClassVar[str] = "scrape-route"
    path: str


def page_url(spec: Spec, options: MonitoringOptions) -> str:
    """Return the URL of the console, or "" if it is not public."""
    address = spec.edge.vip or spec.hosts[0].address
    return f"https://{address}:{PAGE_PORT}/" if options.page.public else ""


def runbook_url(spec: Spec, options: MonitoringOptions) -> str:
    """Return the URL that alerts link to, or "" if no runbook is reachable by browser."""
    console_url = page_url(spec, options)
    return options.runbook_url or (f"{console_url}runbook" if console_url else "")


@dataclass(frozen=True, slots=True)
class WebConsole:
    """The console's port on a host, for access through SSH. ``passwords`` maps each user to a secret's name."""

    port: int
    passwords: Mapping[str, str]
