"""People who fill in the forms of the applications in `examples/packages`."""

import re
import subprocess
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import urlencode


@dataclass(frozen=True, slots=True)
class Form:
    """A form: its page, where it is sent, its fields (``{}`` is what is entered), and where success leads."""

    page: str
    action: str
    fields: Mapping[str, str]
    leads_to: str


@dataclass(frozen=True, slots=True)
class Office:
    """An application: the name of its token against forgery, its login, and a form that makes one row."""

    token: str
    login: Form
    entry: Form


REDMINE = Office(
    "authenticity_token",
    Form("/login", "/login", {"username": "admin", "password": "{}"}, "/my/page"),
    Form("/groups/new", "/groups", {"group[name]": "{}"}, "/groups"),
)
_DOMAIN = {"table": "domain", "value[domain]": "{}", "value[active]": "1", "value[password_expiry]": "365"}
POSTFIXADMIN = Office(
    "token",
    Form(
        "/login.php", "/login.php", {"fUsername": "admin@example.org", "fPassword": "{}", "lang": "en"}, "/main.php"
    ),
    Form(
        "/edit.php?table=domain",
        "/edit.php",
        _DOMAIN | {"value[aliases]": "1", "value[mailboxes]": "1"},
        "/edit.php?table=domain",
    ),
)


class Clerk:
    """Somebody with a browser. ``options``: those of curl that lead to the site."""

    def __init__(self, office: Office, url: str, options: Sequence[str], cookies: Path) -> None:
        self.office, self.url = office, url
        self._curl = ("curl", "--silent", "--max-time", "20", "-b", str(cookies), "-c", str(cookies), *options)

    def log_in(self, password: str) -> bool:
        """Tell whether the application accepts a password."""
        return self._send(self.office.login, password)

    def enter(self, name: str) -> bool:
        """Make a row; tell whether the application acknowledged it."""
        return self._send(self.office.entry, name)

    def attach(self, name: str, text: str) -> bool:
        """Upload a file to Redmine; tell whether it was acknowledged."""
        token = re.findall(r'name="csrf-token" content="([^"]+)"', self._ask(self.office.entry.page))
        headers = (f"X-CSRF-Token: {token[0]}", "Content-Type: application/octet-stream")
        options = [word for each in headers for word in ("--header", each)]
        return ".token" in self._ask(f"/uploads.js?attachment_id=1&filename={name}", *options, data=text)

    def _send(self, form: Form, text: str) -> bool:
        tokens = re.findall(rf'name="{self.office.token}" value="([^"]+)"', self._ask(form.page))
        if not tokens:
            return False
        fields = {name: each.format(text) for name, each in form.fields.items()} | {self.office.token: tokens[-1]}
        answer = self._ask(form.action, "--write-out", "\n%{redirect_url}", data=urlencode(fields))
        return answer.rpartition("\n")[2] == f"{self.url}{form.leads_to}"

    def _ask(self, path: str, *options: str, data: str = "") -> str:
        argv = (*self._curl, *options, *(("--data-binary", "@-") if data else ()), f"{self.url}{path}")
        return subprocess.run(argv, input=data, capture_output=True, text=True, errors="replace", check=False).stdout
