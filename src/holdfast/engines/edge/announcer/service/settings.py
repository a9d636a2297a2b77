"""The announcer's settings, which `holdfast apply` writes to each edge host."""

from dataclasses import dataclass

from holdfast.common.stored_keys import stored_keys


@stored_keys(
    state_dir="state",
    key_file="key",
    in_charge_file="in_charge",
    holder_file="holder",
    alone_file="alone",
    move_duration_s="takes_s",
    is_here_command="is_here",
    dry_run_command="dry_run",
    dns_server="dns",
    domains="names",
)
@dataclass(frozen=True, slots=True)
class AnnouncerSettings:
    """The options of ``announce``, and facts about this host.

    - ``state_dir``: the folder in which the announcer keeps its results.
    - ``key_file``: the file with the API token or DNS key.
    - ``in_charge_file``: the file that exists while this site is the active one of two sites. The field is "" if
      the site's role does not matter.
    - ``holder_file``: the file that contains 1 while this host is elected to hold the floating address. The field is
      "" if this is the only edge host, or if traffic is directed by DNS.
    - ``alone_file``: the file that contains 1 while this host reaches no other edge host.
    - ``endpoint``: a URL that replaces the provider's default API URL, or "".
    - ``addresses``: the addresses to which traffic must go.
    - ``move_duration_s``: how long the provider takes to move the address.
    - ``command``, ``is_here_command``, ``dry_run_command``: the user's shell commands, or "".
    - ``dns_server``, ``domains``: the name server to update, if any, and the names to update there.
    """

    state_dir: str
    key_file: str
    site: str
    in_charge_file: str
    holder_file: str
    alone_file: str
    host: str
    addresses: list[str]
    provider: str
    endpoint: str
    move_duration_s: float
    command: str
    is_here_command: str
    dry_run_command: str
    dns_server: str
    domains: list[str]

    @property
    def can_locate_address(self) -> bool:
        """Whether this host can find out if the floating address is routed to it."""
        return bool(self.provider or self.is_here_command)

    @property
    def timeout_s(self) -> float:
        """The time limit of a command or a move. It is long, because retrying a slow move does not speed it up."""
        return max(30.0, 2 * self.move_duration_s)
