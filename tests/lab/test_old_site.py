"""An old site's `.htaccess` and folders, as they were at its hoster."""

import json
import secrets
from collections.abc import Iterator
from datetime import UTC, datetime

import pytest

from tests.support.lab.agency import HOSTS, Agency
from tests.support.lab.edges import seconds_until

pytestmark = [pytest.mark.lab, pytest.mark.long]

RUN, ROOT = "/usr/local/lib/holdfast/app-run", "/opt/holdfast/app/current"
GALLERY = "wp-content/gallery"
SETTINGS = "<?php echo ini_get('memory_limit'), ' ', ini_get('upload_max_filesize');"


def from_each(site: Agency, path: str) -> set[str]:
    """Return the statuses with which the servers themselves answer, asked as the edge does."""
    words = ("curl", "-sS", "-o", "/dev/null", "-w", "%{http_code}", "-H", "X-Forwarded-Proto: https")
    return {site.inside(host, *words, f"http://{address}:8000/{path}").strip() for host, address in HOSTS.items()}


@pytest.fixture
def script(agency: Agency) -> Iterator[str]:
    """The path of a script that tells PHP's settings."""
    for host in HOSTS:
        agency.inside(host, "install", "--mode=644", "/dev/stdin", f"{ROOT}/settings.php", stdin=SETTINGS)
    yield "/settings.php"
    for host in HOSTS:
        agency.inside(host, "rm", f"{ROOT}/settings.php")


def test_the_hosters_htaccess_holds_as_it_is(agency: Agency, script: str) -> None:
    assert "RewriteCond %{HTTPS} off" in agency.inside("a", "cat", f"{ROOT}/.htaccess")
    assert agency.ask("/bread/").status == 200
    assert agency.ask("/old-bread").status == 301
    assert agency.ask(script).text == "384M 32M"


def test_what_one_server_removes_from_a_folder_of_any_name_is_gone_on_all(agency: Agency) -> None:
    """A page cache does just this after an edit."""
    page = f"{GALLERY}/{secrets.token_hex(4)}.html"
    agency.inside("a", RUN, ROOT, "sh", "-c", f"echo old > {page}")
    assert from_each(agency, page) == {"200"}
    agency.inside("b", RUN, ROOT, "rm", page)
    seconds_until(lambda: "200" not in from_each(agency, page), 10)


def test_files_that_hosts_had_for_themselves_are_shared_but_no_database(agency: Agency) -> None:
    """The hosts are made to look as an older version left them."""
    own, mark = f"/var/lib/app/{GALLERY}", secrets.token_hex(4)
    user = ("runuser", "-u", "app", "--", "sh", "-ec")
    agency.inside("a", *user, f"rm {own}; mkdir {own}; echo kept > {own}/{mark}.txt")
    agency.inside("a", *user, f"printf 'SQLite format 3\\0' > {own}/data; truncate --size=4096 {own}/data")
    agency.inside("a", "sh", "-c", "echo '# of an older version' >> /etc/systemd/system/app.service")
    try:
        refused = agency.holdfast("apply", "-y", expect=None)
        assert "is an SQLite database" in refused.stdout + refused.stderr
        assert from_each(agency, "healthz") == {"200"}
    finally:
        agency.inside("a", "rm", f"{own}/data")
        done = agency.holdfast("apply", "-y")
    assert f"{own} is shared now" in done.stdout + done.stderr
    assert from_each(agency, f"{GALLERY}/{mark}.txt") == {"200"}
    agency.ready()


def test_a_backup_from_before_a_folder_was_shared_brings_its_files_back(agency: Agency) -> None:
    name = f"forms-{secrets.token_hex(4)}"
    agency.edit("    files: [", f"    local: [{name}]\n    public: [{name}]\n    files: [{name}, ")
    try:
        agency.holdfast("apply", "-y", timeout_s=600)
        agency.inside("a", RUN, ROOT, "sh", "-c", f"echo kept > {name}/entry.txt")
        agency.holdfast("backup", "run", "-y", timeout_s=600)
        moment = datetime.now(UTC).isoformat()
        agency.edit(f"    local: [{name}]\n", "")
        agency.holdfast("apply", "-y", timeout_s=600)
        agency.inside("b", RUN, ROOT, "rm", f"{name}/entry.txt")
        agency.holdfast("restore", "--layer", "app", "--to", moment, "-y", timeout_s=600)
        seconds_until(lambda: from_each(agency, f"{name}/entry.txt") == {"200"}, 10)
    finally:
        agency.file.write_text(agency.spec)
        agency.holdfast("apply", "-y", timeout_s=600)


def test_check_finds_nothing_wrong_in_wordpress_itself(agency: Agency) -> None:
    found = json.loads(agency.holdfast("check", "-o", "json").stdout)["findings"]
    assert not [each for each in found if each["what"].startswith("PHP") or "read-only" in each["what"]]
