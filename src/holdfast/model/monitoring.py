"""How engines offer their metrics, together with the alerts that these justify."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Annotated, ClassVar

from pydantic import Field

from holdfast.model.alert import Alert
from holdfast.model.fields import Section, matching
from holdfast.model.spec import Options, Spec
from holdfast.model.terms import Terms

UserName = Annotated[str, matching("[a-z][a-z0-9-]{0,31}", "a name of small letters, digits and '-'")]
PageUrl = Annotated[str, matching(r"https?://[\w.:/~%?&=+-]+", "a URL such as https://example.org/runbook.html")]


class Page(Section):
    """Settings of the web console."""

    users: tuple[UserName, ...] = Field(
        default=("admin",), min_length=1, description="Who may see the page; each gets a password."
    )
    public: bool = Field(
        default=False,
        description="Whether it can be reached on port 8443 of the floating address, with its login. Otherwise only "
        "`holdfast console` opens it, over SSH.",
    )


# Where the page is, on the floating address and on its hosts.
PAGE_PORT = 8443


class MonitoringOptions(Options):
    """Options that every engine of metrics has."""

    page: Page = Field(default=Page(), description="Settings of the web console.")
    runbook_url: PageUrl = Field(
        default="",
        description="Where you have published the output of `holdfast runbook --html`; alerts link to it. By default "
        "they link to the console, if that is public.",
    )

    @property
    def alerts_somebody(self) -> bool:
        """Whether its alerts reach a person."""
        return False

    @property
    def has_heartbeat(self) -> bool:
        """Whether a service outside notices when the monitoring itself is down."""
        return False


@dataclass(frozen=True, slots=True)
class Chart:
    """A chart for people: its title, the unit of its values, and an expression in PromQL with a curve for each host.

    ``$range`` stands in it for the time between two points.
    """

    title: str
    unit: str
    expression: str


@dataclass(frozen=True, slots=True)
class Limit:
    """Something that can run out. ``used``: an expression in PromQL, the share of it that is used, from 0 to 1.

    ``what``: its name for people; ``{host}`` and other labels stand for what was found.
    """

    what: str
    used: str


@dataclass(frozen=True, slots=True)
class MetricsTerms(Terms):
    """Metrics that an engine exposes over TLS, to whoever has a certificate for them.

    ``to_all``: it wants none, and would refuse this one.
    ``alerts``: those that they justify. ``records``: expressions that others may use, by a name that no engine has.
    ``charts`` and ``limits``: what people see of them. ``job``: by which name they are known, when that is not the
    member's.
    """

    kind: ClassVar[str] = "metrics"
    alerts: tuple[Alert, ...] = ()
    records: Mapping[str, str] = field(default_factory=dict)
    charts: tuple[Chart, ...] = ()
    limits: tuple[Limit, ...] = ()
    path: str = "/metrics"
    job: str = ""
    to_all: bool = False


def page_url(spec: Spec, options: MonitoringOptions) -> str:
    """Return where people find the page, "" when it is not public."""
    address = spec.entry.vip or spec.hosts[0].address
    return f"https://{address}:{PAGE_PORT}/" if options.page.public else ""


def runbook_url(spec: Spec, options: MonitoringOptions) -> str:
    """Return the page that alerts link to, "" when there is none that a browser could reach."""
    console = page_url(spec, options)
    return options.runbook_url or (console and f"{console}runbook")


@dataclass(frozen=True, slots=True)
class WebConsole:
    """Where a host serves the page to those who come over SSH, and the name of each user's password."""

    port: int
    passwords: Mapping[str, str]
