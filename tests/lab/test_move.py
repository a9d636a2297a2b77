"""The agency's old site after `holdfast app move`, and its way out and in again."""

import gzip
import json
import subprocess
import tarfile
from pathlib import Path

import pytest

from holdfast.state.vault import Vault
from tests.support.lab.agency import OLD_URL, PASSWORD, URL, Agency, move_in
from tests.support.lab.edges import seconds_until
from tests.support.lab.wordpress import Editor

pytestmark = [pytest.mark.lab, pytest.mark.long]

OPTION = """require 'wp-load.php'; $found = get_option('bakery');
echo json_encode([$found['logo'], unserialize($found['inner']), json_decode($found['json']), $found['other']]);"""
WRITE = """require 'wp-load.php'; update_option('late', "\\u{1F968}");
file_put_contents('wp-content/gallery/late.txt', 'late');"""
READ = """require 'wp-load.php';
echo json_encode([get_option('late'), file_get_contents('wp-content/gallery/late.txt'), get_option('blogname')]);"""
GO_BACK = """set -eu
cd "$(mktemp -d -p /var/tmp)"
trap 'rm -rf "$PWD"' EXIT
tar --extract
sh agency/back.sh "$0"
"""


def test_the_site_has_arrived_with_its_new_address(agency: Agency) -> None:
    page = agency.ask("/bread/")
    assert (page.status, f"{URL}/wp-content/uploads/logo.txt" in page.text) == (200, True)
    assert agency.ask("/wp-content/uploads/logo.txt").text == "logo\n"
    assert agency.ask("/wp-content/gallery/cake.txt").text == "cake\n"
    assert agency.ask("/wp-content/uploads/woocommerce_uploads/recipe.txt").status == 403
    assert json.loads(
        agency.holdfast("app", "run", "--app", "app", "--", "php", "-r", OPTION).stdout.splitlines()[-1]
    ) == [
        f"{URL}/wp-content/uploads/logo.txt",
        {"größe": f"{URL}/größe"},
        {"link": f"{URL}/bread/"},
        f"{OLD_URL}.org/",
    ]
    assert agency.sql("SELECT count(*) FROM bk7_tickets") == "3"
    assert Editor(URL, agency.authority, PASSWORD).is_logged_in()
    assert "nothing was imported" in move_in(agency)


def test_imported_uploads_are_in_the_backups_at_once(agency: Agency) -> None:
    agency.holdfast("app", "run", "--", "rm", "wp-content/gallery/cake.txt")
    agency.holdfast("restore", "--layer", "app", "--latest", "--missing", "-y")
    seconds_until(lambda: agency.ask("/wp-content/gallery/cake.txt").text == "cake\n", 10)


def test_a_plan_finds_what_only_the_database_refuses(agency: Agency, tmp_path: Path) -> None:
    text = gzip.decompress((agency.folder / "old.sql.gz").read_bytes())
    (tmp_path / "bad.sql").write_bytes(text.replace(b"`grp` int", b"`grp` nonsense"))
    said = agency.holdfast("app", "import", "--app", "app", "--plan", str(tmp_path / "bad.sql"), expect=1).stderr
    assert "table bk7_tickets: the database refused a statement" in said
    assert agency.sql("SHOW DATABASES LIKE 'app-%'") == ""
    assert agency.ask("/bread/").status == 200


def test_the_old_server_takes_back_what_was_written_after_the_cutover(agency: Agency, tmp_path: Path) -> None:
    agency.holdfast("app", "run", "--app", "app", "--", "php", "-r", WRITE)
    agency.holdfast("app", "export", str(tmp_path / "out"), "--app", "app")
    pack = ["tar", "--create", "agency/back.sh", "old", "old.sql.gz", "--directory", str(tmp_path), "out"]
    packed = subprocess.check_output(pack, cwd=agency.folder)
    go_back = agency.lab.shell_argv("a", ("sh", "-c", GO_BACK, READ))
    found = subprocess.check_output(go_back, input=packed, timeout=300)
    assert json.loads(found.splitlines()[-1]) == ["\N{PRETZEL}", "late", "The bakery"]


def test_a_closed_site_opens_when_its_export_is_imported(agency: Agency, tmp_path: Path) -> None:
    dump, files = tmp_path / "out/database.sql.gz", tmp_path / "out/files.tar.gz"
    agency.holdfast("app", "export", str(dump.parent), "--app", "app")
    with tarfile.open(files) as archive:
        assert "wp-content/gallery/cake.txt" in {str(Path(name)) for name in archive.getnames()}
    vault = Vault.beside(agency.file)
    vault.forget_imports()
    vault.save()
    try:
        agency.holdfast("apply", "-y", timeout_s=600)
        seconds_until(lambda: agency.ask("/wp-admin/install.php").status == 503)
        agency.sql("DELETE FROM bk7_tickets")
    finally:
        agency.holdfast(
            "app", "import", str(dump), "--files", str(files), "--app", "app", "--replace", "-y", timeout_s=600
        )
    seconds_until(lambda: agency.ask("/bread/").status == 200)
    assert agency.sql("SELECT count(*) FROM bk7_tickets") == "3"
    assert agency.ask("/wp-content/gallery/cake.txt").text == "cake\n"
    agency.ready()
