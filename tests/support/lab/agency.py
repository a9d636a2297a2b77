"""An old WordPress site, moved in with `holdfast app move`: three machines, MariaDB, shared files, backups and mail.

The old site is `tests/data/agency`. Its table prefix is bk7_, and it has:

- the post /bread/, and `wp-content/uploads/logo.txt`, `uploads/woocommerce_uploads/recipe.txt` (closed), `gallery/`;
- the plugin `contact`: a POST with the field `contact` mails that text to `OWNER`, and answers "sent" or "not sent";
- the plugin `greeter`, which puts `<meta name="greeter" content="version 1">` into every page;
- a hoster's `.htaccess`: the rule on %{HTTPS}, upload_max_filesize 32M, memory_limit 384M, cPanel's handler.

In the cluster's folder it lies as `old/` and `old.sql.gz`; the application is the layer `app`, its source `site/`.
"""

import ssl
import subprocess
from collections.abc import Iterator
from contextlib import closing
from http.client import HTTPSConnection
from typing import NamedTuple
from urllib.parse import urlencode

import pytest

from holdfast.testing.lab.plan import gateway
from tests.support.lab.cluster import LabCluster, own_cluster
from tests.support.lab.hosting import CLIENT
from tests.support.lab.mail_service import SENDER, USER, LabMailService

NETWORK = "10.86.11"
HOSTS, VIP = {"a": f"{NETWORK}.11", "b": f"{NETWORK}.12", "c": f"{NETWORK}.13"}, f"{NETWORK}.100"
URL, OLD_URL = f"https://{VIP}", "http://www.old-bakery.example"
# Of the user `admin`.
OWNER, PASSWORD = "owner@bakery.example", "rye-and-spelt"
# Only for making the machines, with the packages that the site will need: `move` writes the real file.
MACHINES = f"""\
name: agency
hosts: {HOSTS}
mail: {{server: {NETWORK}.1, sender: {SENDER}}}
layers:
  edge: {{vip: {VIP}}}
  app: {{source: agency, php: ., files: [uploads], schedule: {{cron: {{command: "true", at: daily}}}}}}
  uploads: {{kind: files}}
  database: {{engine: galera}}
  cache: {{}}
  backup: {{}}
"""
MAKE = """set -eu
cd "$(mktemp -d -p /var/tmp)"
trap 'rm -rf "$PWD"' EXIT
tar --extract
sh make.sh "$0" >&2
tar --create old old.sql.gz
"""


class Page(NamedTuple):
    status: int
    text: str
    location: str


class Agency(LabCluster):
    """The cluster with the site in it."""

    url = URL
    # The mail service that the cluster file names.
    mail: LabMailService

    def ask(self, path: str, form: dict[str, str] | None = None, **headers: str) -> Page:
        """Return the answer to a visitor at the floating address; a form is posted. `Host` asks for another site."""
        context = ssl.create_default_context(cafile=self.authority)
        named = {name.replace("_", "-"): text for name, text in headers.items()}
        named |= {"Content-Type": "application/x-www-form-urlencoded"} if form else {}
        with closing(HTTPSConnection(VIP, timeout=60, context=context)) as link:
            link.request("POST" if form else "GET", path, urlencode(form) if form else None, named)
            answer = link.getresponse()
            return Page(answer.status, answer.read().decode(errors="replace"), answer.getheader("Location", ""))

    def contact(self, text: str) -> bool:
        """Send the contact form; tell whether WordPress says that the mail is on its way."""
        return self.ask("/", {"contact": text}).text == "sent"

    def sql(self, text: str, application: str = "app") -> str:
        """Return what an application gets for statements, errors too; it is named as its unit is."""
        return self.inside("a", "sh", "-c", CLIENT, application, stdin=text, check=False).strip()


def make_old_site(made: LabCluster) -> None:
    """Have a machine make the old site, which is then fetched as from a hoster."""
    recipe = subprocess.run(["tar", "--create", "."], cwd=made.folder / "agency", capture_output=True, check=True)
    make = made.lab.shell_argv("a", ("sh", "-c", MAKE, PASSWORD))
    packed = subprocess.run(make, input=recipe.stdout, stdout=subprocess.PIPE, check=True, timeout=600)
    subprocess.run(["tar", "--extract"], input=packed.stdout, cwd=made.folder, check=True)


def move_in(site: Agency) -> str:
    """Run the one command, which continues where it stopped; return what it said."""
    servers = (f"{name}={address}" for name, address in HOSTS.items())
    old = (str(site.folder / "old"), str(site.folder / "old.sql.gz"))
    mail = ("--mail", site.mail.address, "--mail-user", USER, "--mail-sender", SENDER, "--mail-ca", "mail.crt")
    return site.holdfast(
        "app", "move", *old, *servers, "--vip", VIP, "--url", URL, *mail, "-y", timeout_s=2400
    ).stderr


@pytest.fixture(scope="session")
def agency(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Agency]:
    """The site, open and healthy. On a kept lab, what was done before is not done again."""
    with own_cluster(tmp_path_factory, "agency", MACHINES, "agency") as made:
        if not (made.folder / "old.sql.gz").exists():
            make_old_site(made)
        site = Agency(made.folder, MACHINES)
        site.lab, site.mail = made.lab, LabMailService(gateway(made.lab.plan), made.folder)
        site.mail.start()
        try:
            site.file.unlink()
            move_in(site)
            site.spec = site.file.read_text()
            site.ready(240)
            yield site
        finally:
            site.mail.stop()
            if not site.file.exists():
                site.file.write_text(MACHINES)
