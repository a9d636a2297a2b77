"""A staging copy is kept apart from production, and what comes back from it is a stranger's."""

import asyncio
import base64
import json
import os
import re
import subprocess
import sys
from collections.abc import AsyncIterator
from dataclasses import replace
from functools import cache
from hashlib import sha256
from pathlib import Path

import pytest

from holdfast.config.spec import Spec
from holdfast.core.contract.hooks.restore import RecoveryTarget
from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import Effect, File, Unit, values_in
from holdfast.core.design.design import Design, find_new_defaults, make_design
from holdfast.core.errors import RunError
from holdfast.features.restore.plan import build_dump_commands
from holdfast.features.run.steps import print_lines
from holdfast.features.staging import promotion
from holdfast.features.staging.engine.build import find_obstacle
from holdfast.features.staging.output import change_lines
from holdfast.features.staging.promotion import Change, Listing
from holdfast.host import disks, files
from holdfast.state.staging_copies import Staging
from tests.support.cluster_files import build_spec

FILE = """
name: bakery
hosts: {a: 10.77.0.11, b: 10.77.0.12, c: 10.77.0.13}
layers:
  edge: {vip: 10.77.0.100}
  app: {source: site, php: ., domains: [example.org], files: [uploads], secrets: [SALT],
        environment: {URL: "https://example.org/", OWNER: me@example.org}, schedule: {cron: {command: x, at: daily}}}
  uploads: {kind: files}
  database: {engine: ENGINE}
  cache: {}
  backup: {}
"""
COPY = Member("staging", "b")
ENGINES = pytest.mark.parametrize("engine", ["galera", "postgres"])


def spec_of(text: str) -> Spec:
    return replace(build_spec(text), secret_variables={"app": ("STRIPE_KEY",)})


@cache
def designs(engine: str) -> tuple[Design, Design]:
    """Without a copy, and with one."""
    spec = spec_of(FILE.replace("ENGINE", engine))
    return make_design(spec), make_design(replace(spec, stagings={"app": Staging("staging.example.org", "b")}))


@ENGINES
def test_a_copy_has_no_secret_of_production_and_no_way_to_its_data(engine: str) -> None:
    before, after = designs(engine)
    files = {each.path: each.content for each in after.parts[COPY] if isinstance(each, File)}
    assert {name for text in files.values() for name in values_in(text)}.isdisjoint(
        each.name for each in before.secrets()
    )
    (reach,) = (each for each in after.contexts[COPY].egress.allowed if "staging" in each.untrusted.user.name)
    assert (reach.endpoints, 587 in reach.untrusted.blocked_ports) == ((("127.0.0.1", 25),), True)
    relay = after.parts[Member("exim", "b")]
    assert any("queue=catch.staging_app" in each.content for each in relay if isinstance(each, File))
    environment = files["/etc/holdfast/app-staging_app.env"]
    assert re.search(rf'@127.0.0.1:{reach.own_ports[1]}/app[?"]', environment)
    assert 'URL="https://staging.example.org/"' in environment
    assert "staging" not in environment.partition("OWNER=")[2].partition("\n")[0]
    assert not [path for path in files if "cron" in path]


@pytest.mark.parametrize("domain", ["staging.example.org", ""])
def test_a_copy_has_productions_form_of_urls_and_runs_only_behind_its_fence(domain: str) -> None:
    spec = spec_of(FILE.replace("ENGINE", "postgres").replace("php: .,", "php: ., database_scheme: postgres,"))
    parts = make_design(replace(spec, stagings={"app": Staging(domain, "b")})).parts[COPY]
    texts = {part.path: part.content for part in parts if isinstance(part, File)}
    assert 'DATABASE_URL="postgres://' in texts["/etc/holdfast/app-staging_app.env"]
    fence, *units = (part.name for part in parts if isinstance(part, Unit))
    assert (fence, len(units)) == ("app-staging_app-fence.service", 2)
    starters = [texts[f"/etc/systemd/system/{unit}.d/holdfast.conf"] for unit in units]
    for text in (*starters, texts["/usr/local/lib/holdfast/app-staging_app-command"]):
        assert f"BindsTo={fence}" in text
        assert f"After={fence}" in text


def test_the_fence_lets_the_tunnel_carry_the_answers_of_a_copy() -> None:
    spec = spec_of(FILE.replace("ENGINE", "postgres") + "wireguard: true\n")
    tunnelled = make_design(replace(spec, stagings={"app": Staging("staging.example.org", "b")}))
    for design, is_expected in ((tunnelled, True), (designs("postgres")[1], False)):
        (rules,) = (part for part in design.parts[COPY] if isinstance(part, File) and part.path.endswith("fence.nft"))
        assert ("udp sport 51820 accept" in rules.content) == is_expected


def test_the_plan_for_an_older_cluster_says_that_its_copy_gets_shut() -> None:
    without_copy, with_copy = (set(find_new_defaults(design)) for design in designs("postgres"))
    (new_default,) = with_copy - without_copy
    assert (new_default.change, new_default.since) == ("the staging copy of app reaches no outside service", (2, 1))


def test_only_the_program_that_fills_a_copy_knows_the_shared_folder() -> None:
    parts = designs("postgres")[1].parts[COPY]
    (settings,) = (part for part in parts if "/var/lib/files" in repr(part) or "holdfast-files" in repr(part))
    assert isinstance(settings, File)
    assert json.loads(settings.content)["local_copies"] == {"uploads": "/var/lib/files/uploads/app"}


@ENGINES
def test_production_is_at_most_reloaded_for_a_copy(engine: str) -> None:
    before, after = designs(engine)
    changed = {(each.component, part) for each, own in before.parts.items() for part in {*after.parts[each]} - {*own}}
    assert max(part.effect for _, part in changed if isinstance(part, File)) is Effect.RELOAD
    assert {name for name, _ in changed}.isdisjoint((engine, "haproxy", "gluster", "restic", "pgbackrest"))


@ENGINES
def test_every_host_of_the_database_can_dump_it_from_the_backups(engine: str) -> None:
    target = RecoveryTarget(None, "", None, "", ("latest",))
    assert set(build_dump_commands(designs(engine)[0], engine, target, "app")) == {"a", "b", "c"}


def test_an_application_may_still_be_called_staging() -> None:
    own = "  staging: {kind: app, source: site, php: ., domains: [try.example.org]}\n"
    spec = spec_of(FILE.replace("ENGINE", "postgres") + own)
    assert find_obstacle(spec, spec.layers["app"]) == "the copy would be called staging, which is the name of a layer"


def test_a_copy_leaves_a_fifth_of_the_disk(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(os, "statvfs", lambda _: os.statvfs_result((0, disks.MIB, 1000, 300, 300, 0, 0, 0, 0, 0)))
    assert not disks.find_copy_obstacle(tmp_path, 99 * disks.MIB)
    assert "lacks 51 MB" in disks.find_copy_obstacle(tmp_path, 150 * disks.MIB)


# What comes back


def digest(text: str) -> str:
    return sha256(text.encode()).hexdigest() if text else ""


def change(name: str, before: str, now: str) -> Change:
    return Change(name, digest(before), digest(now), len(now))


async def lines_of(*texts: str) -> AsyncIterator[str]:
    for text in texts:
        yield base64.b64encode(text.encode()).decode()
        yield "."


@pytest.mark.parametrize(
    "name",
    [
        *("../x", "/etc/x", "a//b", ".git/hooks/pre-commit", "a/.GIT/config", "GIT~1/config", ".holdfast/vault.json"),
        *(".envrc", ".htaccess/x", "a\\..\\b", "a\nb", "\x1b[2J", "\udcff", "node_modules/x.js", "HEAD", "a/head"),
    ],
)
def test_a_dangerous_name_is_left_out(name: str) -> None:
    (found,) = promotion.list_changes(Listing({}, {name: (digest("x"), 1)}))
    assert found.exclusion_reason
    assert change_lines([found])[0].isprintable()


@pytest.mark.parametrize("entry", [("link to /etc/passwd", 0), ("other", 0), ("../x", 1), (digest("x"), 2**40)])
def test_only_a_plain_file_of_a_sane_size_is_taken(entry: tuple[str, int]) -> None:
    assert promotion.list_changes(Listing({}, {"a.php": entry}))[0].exclusion_reason


def test_changes_are_told_by_plugin_and_litter_is_not() -> None:
    one, two, plugin = (digest("1"), 1), (digest("2"), 1), "wp-content/plugins/shop/"
    before = {f"{plugin}a.php": one, f"{plugin}b.php": one, "index.php": one}
    now = {f"{plugin}a.php": two, "index.php": one, ".htaccess": one, "wp-content/debug.log": one}
    assert change_lines(promotion.list_changes(Listing(before, now))) == [
        ".htaccess  new",
        f"{plugin}  1 changed, 1 removed",
    ]
    assert len(promotion.list_changes(Listing(before, now), [plugin])) == 2


def test_nothing_of_the_user_is_overwritten(tmp_path: Path) -> None:
    for name in ("mine.php", "same.php", "cluster.yaml"):
        (tmp_path / name).write_text(name)
    (tmp_path / "link").symlink_to(".git")
    private = frozenset({((tmp_path / "cluster.yaml").stat().st_dev, (tmp_path / "cluster.yaml").stat().st_ino)})
    bad = [change("mine.php", "1", "2"), change("link/config", "", "2"), change("cluster.yaml", "cluster.yaml", "2")]
    good, built = [change("same.php", "1", "same.php"), change("new/a.php", "", "2")], change("built.php", "1", "2")

    def named(is_built: bool) -> list[str]:
        return [
            each.partition(":")[0]
            for each in promotion.find_conflicts(tmp_path, [*bad, *good, built], private, is_built)
        ]

    assert named(is_built=True) == [each.name for each in bad]
    assert named(is_built=False)[-1] == built.name


@pytest.mark.parametrize("sent", [(), ("3",), ("2" * 100,)], ids=["nothing", "another", "longer"])
def test_only_what_was_shown_is_received(tmp_path: Path, sent: tuple[str, ...]) -> None:
    with pytest.raises(RunError, match="has changed since it was listed"):
        asyncio.run(promotion.receive(lines_of(*sent), [change("a.php", "1", "2")], tmp_path))


def test_a_folder_may_become_a_file_and_a_second_run_changes_nothing(tmp_path: Path) -> None:
    source = tmp_path / "site"
    (source / "old").mkdir(parents=True)
    (source / "old/a.php").write_text("1")
    wanted = [change("new/b.php", "", "3"), change("old", "", "2"), change("old/a.php", "1", "")]
    assert not [*promotion.find_conflicts(source, wanted, frozenset(), is_built=False)]
    asyncio.run(promotion.receive(lines_of("3", "2"), wanted[:2], tmp_path))
    for _ in range(2):
        promotion.apply_changes(source, wanted, tmp_path)
        assert not [*promotion.find_conflicts(source, wanted, frozenset(), is_built=False)]
    assert {each.name: each.read_text() for each in source.rglob("*") if each.is_file()} == {"b.php": "3", "old": "2"}


@pytest.mark.slow
def test_the_server_lists_links_and_pipes_without_reading_them(tmp_path: Path) -> None:
    (tmp_path / "code/uploads").mkdir(parents=True)
    for name in ("a.php", "uploads/b.jpg"):
        (tmp_path / "code" / name).write_text("1")
    (tmp_path / "code/etc").symlink_to("/etc")
    os.mkfifo(tmp_path / "code/pipe")
    own = {each.path: each.content for each in designs("galera")[1].parts[COPY] if isinstance(each, File)}
    settings = own["/etc/app-staging_app/staging.json"].replace("/var/lib/holdfast-staging/app", str(tmp_path))
    (tmp_path / "settings").write_text(settings.replace('"app-staging_app"', '"root"'))
    tool = (sys.executable, "-m", "holdfast.features.staging.engine.service.tool", str(tmp_path / "settings"), "list")
    listing = promotion.read_listing(subprocess.run(tool, capture_output=True, text=True, check=True).stdout)
    assert listing.current == {"a.php": (digest("1"), 1), "etc": ("link to /etc", 0), "pipe": ("other", 0)}


@pytest.mark.skipif(os.geteuid() != 0, reason="code is told from uploads by belonging to root")
def test_no_upload_runs_on_a_copy_by_way_of_a_link(tmp_path: Path) -> None:
    texts = (each.content for each in designs("galera")[1].parts[COPY] if isinstance(each, File))
    start = next(each for each in texts if "uploads=()" in each).partition("# For php_value")[0]
    start = start[start.index("uploads=()") :]
    for link, folder in {"media": "uploads/public", "library": "code"}.items():
        (tmp_path / folder).mkdir(parents=True)
        (tmp_path / link).symlink_to(folder)
    script = start.replace("/opt/holdfast/app/current", str(tmp_path)) + 'echo "${uploads[@]}"'
    assert subprocess.check_output(("bash", "-c", script), text=True) == f'-c Use Uploads "{tmp_path}/media"\n'


def test_a_command_on_a_copy_steers_no_terminal(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
    print_lines(["\x1b[31mplugin\x1b]52;c;aWQ=\x07"])
    assert capsys.readouterr().out == "plugin]52;c;aWQ=\n"


@pytest.mark.parametrize(
    ("engine", "words"),
    [
        ("galera", "--system_versioning_alter_history=KEEP"),
        ("galera, parameters: {innodb_ft_min_token_size: 2}", "--innodb_ft_min_token_size=2"),
        ("postgres, parameters: {TimeZone: Europe/Berlin}", "timezone=Europe/Berlin"),
        ("postgres, extensions: [pg_cron, pgaudit], parameters: {cron.database_name: app}", "libraries=pgaudit"),
    ],
)
def test_the_server_of_a_copy_reads_statements_as_production_does(engine: str, words: str) -> None:
    assert any(words in each.content for each in designs(engine)[1].parts[COPY] if isinstance(each, File))


def test_nothing_is_promoted_into_a_python_environment(tmp_path: Path) -> None:
    (tmp_path / "env").mkdir()
    (tmp_path / "env/pyvenv.cfg").touch()
    (conflict,) = promotion.find_conflicts(
        tmp_path, [change("env/lib/site-packages/z.pth", "", "1")], frozenset(), False
    )
    assert "Python environment" in conflict


def test_a_local_edit_is_seen_on_a_computer_without_proc(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (edited := tmp_path / "a.php").write_text("mine")
    digest = files.digest_of(edited)
    monkeypatch.setattr(files, "Path", lambda name: Path(name.replace("/proc/", "/no-proc/")))
    assert files.digest_of(edited) == digest
    conflicts = promotion.find_conflicts(tmp_path, [change("a.php", "1", "2")], frozenset(), is_built=True)
    assert list(conflicts) == ["a.php: you have changed it, too"]
