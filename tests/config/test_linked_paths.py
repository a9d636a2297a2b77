"""Each path of a cluster file is replaced with a link, in turn. No command opens what the link leads to.

The target is a true copy of the original, so that only the link can be the reason for a refusal.
"""

import os
import random
import re
import shlex
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest
from cryptography.hazmat.primitives.asymmetric import ed25519
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, PublicFormat

from holdfast.cli.verbs import all_verbs
from holdfast.common.errors import Exit, KnownError
from holdfast.config.fields import Section
from holdfast.config.load import load, release_of, tree_of
from holdfast.config.user_files import list_named_files
from holdfast.core.opening import address_of, open_design
from holdfast.core.registry import registry
from holdfast.state.vault import Vault
from tests.support import effort
from tests.support.cli import Desk
from tests.support.git import commit_all
from tests.support.opened_files import opened_paths, write_tree
from tests.support.public_certificates import bundle

FILE = Path("cluster.yaml")
COMMON = """\
name: shop
hosts: {a: 192.0.2.11, b: 192.0.2.12, c: 192.0.2.13}
ssh: {key: <SshEntry.key>}
mail: {server: smtp.example.org, sender: a@example.org, user: me, password: <MailService.password>,
  ca: <MailService.ca>}
layers:
  app: {source: <AppOptions.source>, command: serve, domains: [example.org]}
  box: {kind: app, source: box, image: <AppOptions.image>, domains: [box.example.org],
    settings: {/etc/a.conf: <AppOptions.settings>}}
  database: {}
  backup:
    to:
    - s3: {endpoint: s3.example.org, bucket: backups, access_key: me, secret_key: <S3.secret_key>, ca: <S3.ca>}
    - sftp: {server: box.example.org, user: me, path: /a, key: <Sftp.key>, known_hosts: <Sftp.known_hosts>}
  logs:
    forward: {far: {kind: loki, url: 'https://logs.example.org/loki/api/v1/push', ca: <Destination.ca>}}
  metrics:
    heartbeat: <MetricsOptions.heartbeat>
    remote_write: {far: {url: 'https://example.org/write', user: me, password: <Destination.password>}}
    alerts:
    - slack: <Receiver.slack>
    - rocketchat: <Receiver.rocketchat>
    - teams: <Receiver.teams>
    - webhook: <Receiver.webhook>
    - mail: {to: [a@example.org], server: 'example.org:587', sender: a@example.org, user: me,
        password: <Mail.password>}
  edge:
    vip: 192.0.2.100
    announce: {provider: hetzner, key: <Announce.key>}
    passwords: {example.org/admin: <RuleOptions.passwords>}
    waiting_page: <SharedEdgeOptions.waiting_page>
"""
# An edge has either a certificate or ACME.
TEMPLATES = (
    COMMON + "    certificate: <NginxOptions.certificate>\n    key: <NginxOptions.key>\n",
    COMMON + "    acme: a@example.org\n    acme_server: https://ca.example.org/directory\n"
    "    acme_account: {id: me, key: <AcmeAccount.key>}\n    acme_dns: {command: add, key: <AcmeDns.key>}\n",
)
PLACEHOLDER = re.compile(r"<(\w+\.\w+)>")
TEMPLATE_BY_OPTION = {option: template for template in TEMPLATES for option in PLACEHOLDER.findall(template)}
# These options speak of files or paths, but name none that is opened on the operator's computer. Those that choose
# among the files of a source get them from the source's own reader.
OTHER_OPTIONS = {
    *("AppOptions.php", "AppOptions.static", "AppOptions.fallback", "AppOptions.requirements"),
    *("AppOptions.build_context", "DataFolderOptions.exclude", "DataFolderOptions.include"),
    *("DataFolderOptions.files", "DataFolderOptions.local", "DataFolderOptions.public", "DataFolderOptions.volumes"),
    *("AppOptions.writable", "AppOptions.health", "ServiceOptions.metrics", "S3.bucket", "Sftp.path"),
    *("SharedEdgeOptions.acme_server", "RuleOptions.allow", "NginxOptions.requests_per_minute"),
    *("LogsOptions.archive", "DataFolderOptions.scratch", "DataFolderOptions.start_empty", "FolderOptions.lock_wait"),
}
SSH_KEY, CERTIFICATE = ed25519.Ed25519PrivateKey.generate(), bundle("example.org", "box.example.org")
PRIVATE_KEY = SSH_KEY.private_bytes(Encoding.PEM, PrivateFormat.OpenSSH, NoEncryption()).decode()
CONTENTS = {
    r".*\.ca|.*\.certificate": CERTIFICATE.chain,
    r"NginxOptions\.key": CERTIFICATE.key,
    r"SshEntry\.key|Sftp\.key": PRIVATE_KEY,
    r"Sftp\.known_hosts": "box.example.org "
    + SSH_KEY.public_key().public_bytes(Encoding.OpenSSH, PublicFormat.OpenSSH).decode(),
    r"Receiver\..*|.*\.heartbeat": "https://example.org/hook\n",
    r"RuleOptions\.passwords": "me:$6$salt$" + "a" * 86 + "\n",
    r"AppOptions\.image": "FROM example.org/base:1\nCMD serve\n",
    r".*": "bWFya2VyLW9mLXRoZS1vcGVyYXRvcg\n",
}
# They neither use a cluster file nor anything beside it, or they need the machines of a lab.
COMMANDS_WITHOUT_FILE = re.compile(r"init|runbook|show (schema|version)|app move|lab (?!copy).*")
COMMANDS = [
    shlex.split(verb.examples[0].split(">")[0], comments=True)[1:]
    for name, verb in all_verbs().items()
    if verb.examples and not COMMANDS_WITHOUT_FILE.fullmatch(name)
]


def path_of(option: str) -> str:
    return f"{option}/inner/{'Dockerfile' if option == 'AppOptions.image' else 'last'}"


def write_project(folder: Path, template: str, names: dict[str, str] | None = None) -> None:
    """Write a cluster file and all that it names. ``names`` has other spellings for some options."""
    for option in PLACEHOLDER.findall(template):
        content = next(text for pattern, text in CONTENTS.items() if re.fullmatch(pattern, option))
        name = {"AppOptions.source": "{}/main", "AppOptions.image": "box/{}"}.get(option, "{}")
        write_tree(folder, {name.format(path_of(option)): content})
    text = PLACEHOLDER.sub(lambda match: (names or {}).get(match[1], path_of(match[1])), template)
    (folder / FILE).write_text(text)


def replace_with_link(folder: Path, option: str, depth: int, target: Path, dice: random.Random) -> None:
    """Move one component of an option's path to ``target``, and leave a link to it."""
    link = folder.joinpath("box" if option == "AppOptions.image" else "", *path_of(option).split("/")[:depth])
    target.parent.mkdir(parents=True, exist_ok=True)
    link.rename(target)
    if dice.random() < 0.3:
        (folder / f"{option}.hop").symlink_to(target)
        target = folder / f"{option}.hop"
    link.symlink_to(dice.choice((target, os.path.relpath(target, link.parent))))


@pytest.fixture
def desk(tmp_path, monkeypatch, capsys):
    """An empty project. A command that gets past a link by mistake still reaches no network."""
    for name in ("socket.connect", "socket.connect_ex", "socket.sendto", "getaddrinfo"):
        monkeypatch.setattr(f"socket.{name}", lambda *_, **__: pytest.fail("the command went on to the network"))
    (tmp_path / "project").mkdir()
    return Desk(tmp_path / "project", monkeypatch, capsys)


def below(paths: set[str], target: Path) -> list[str]:
    return [path for path in paths if Path(path).is_relative_to(target)]


def sections(base: type[Section] = Section) -> Iterator[type[Section]]:
    for section in base.__subclasses__():
        yield from (section, *sections(section))


def test_every_option_that_speaks_of_a_file_is_tried():
    assert [component.options for component in registry().values()]
    options = {
        f"{section.__name__}.{name}"
        for section in sections()
        if section.__module__.startswith("holdfast.")
        for name, field in section.model_fields.items()
        if name in vars(section).get("__annotations__", ()) and re.search(r"\bstr\b", str(field.annotation))
        if re.search(r"(?i)\b(files?|paths?|folders?|director(y|ies))\b", field.description or "")
    }
    unknown_options = options - TEMPLATE_BY_OPTION.keys() - OTHER_OPTIONS - {"Document.layers"}
    assert not unknown_options, "add it to TEMPLATES if it names a path on this computer, or else to OTHER_OPTIONS"
    assert options >= TEMPLATE_BY_OPTION.keys()


@pytest.mark.slow
@pytest.mark.parametrize("template", TEMPLATES, ids=("certificate", "acme"))
def test_without_links_every_path_is_opened_and_known_to_be_private(desk, template):
    write_project(desk.folder, template)
    with opened_paths() as opened:
        code, _, said = desk.holdfast("plan")
    assert code == Exit.OK, said
    for option in PLACEHOLDER.findall(template):
        assert any(path_of(option) in path for path in opened), option
    design = open_design(FILE)
    assert {secret.file for secret in design.secrets() if secret.file} <= list_named_files(design.spec, registry())


@pytest.mark.slow
@pytest.mark.parametrize("depth", [1, 2, 3])
@pytest.mark.parametrize("option", TEMPLATE_BY_OPTION)
def test_no_command_follows_a_link(desk, option, depth):
    dice, name = random.Random(f"{option} {depth}"), path_of(option)
    spellings = (name, f"./{name}", f"box/../{name}", f"../project/{name}", f"{desk.folder}/{name}")
    spelling = name if option == "AppOptions.image" else dice.choice(spellings)
    write_project(desk.folder, TEMPLATE_BY_OPTION[option], {option: spelling})
    place = dice.choice(("../home", "../project-2", ".holdfast/runs", ".git/info"))
    target = Path(os.path.normpath(desk.folder / place / "marker"))
    replace_with_link(desk.folder, option, depth, target, dice)
    with opened_paths() as opened:
        code, _, said = desk.holdfast("check")
        for words in dice.sample(COMMANDS, 2):
            desk.holdfast(*words)
    # The state folder is searched for links, which opens no file in it.
    assert [path for path in below(opened, target) if place != ".holdfast/runs" or Path(path).is_file()] == []
    assert code != Exit.OK
    assert re.search(r"cluster\.yaml:\d+:\d+: .*(through the link|has no AppOptions)", said), said


@pytest.mark.slow
@pytest.mark.parametrize("words", effort.sample(COMMANDS), ids=" ".join)
def test_each_command_stays_inside_when_all_paths_are_links(desk, words):
    dice, home = random.Random(" ".join(words)), desk.folder.parent / "home"
    template = dice.choice(TEMPLATES)
    write_project(desk.folder, template)
    # A source that is refused would end the command before the other files are read.
    for options in ([each for each in PLACEHOLDER.findall(template) if "source" not in each], ["AppOptions.source"]):
        for option in (each for each in options if each != "AppOptions.image"):
            replace_with_link(desk.folder, option, dice.randint(1, 3), home / option, random.Random(option))
        with opened_paths() as opened:
            desk.holdfast(*words)
        assert below(opened, home) == []


@pytest.mark.slow
@pytest.mark.parametrize("template", TEMPLATES, ids=("certificate", "acme"))
def test_a_link_that_appears_while_a_command_waits_is_not_followed(desk, template):
    write_project(desk.folder, template)
    design, home = open_design(FILE), desk.folder.parent / "home"
    for option in PLACEHOLDER.findall(template):
        replace_with_link(desk.folder, option, 3, home / option, random.Random(option))
        with opened_paths() as opened, pytest.raises(KnownError, match=r"link|has no"):
            use_all_paths(design)
        assert below(opened, home) == []
        link = next(desk.folder.glob(f"**/{option}/inner")) / Path(path_of(option)).name
        link.unlink()
        (home / option).rename(link)


def use_all_paths(design):
    Vault.beside(FILE).read_user_files(design)
    address_of(FILE, design.spec, "a")
    for source in design.spec.sources.values():
        release_of(FILE, design.spec, source)


@pytest.mark.slow
@pytest.mark.parametrize("way", ["outside name", "link inside", "linked project", "link outside"])
def test_what_the_operator_means_keeps_working(desk, way):
    template, home = TEMPLATES[0], desk.folder.parent / "home"
    options = [option for option in PLACEHOLDER.findall(template) if option != "AppOptions.image"]
    is_outside = way in ("outside name", "link outside")
    write_project(desk.folder, template, {option: f"../home/{path_of(option)}" for option in options if is_outside})
    home.mkdir()
    for option in options:
        if is_outside:
            (desk.folder / option).rename(home / option)
        if way == "link outside":
            replace_with_link(home, option, 3, home.parent / "disk" / option, random.Random(option))
        if way == "link inside":
            replace_with_link(desk.folder, option, 2, desk.folder / "real" / option, random.Random(option))
    commit_all(desk.folder)
    (home / "shortcut").symlink_to(desk.folder)
    file = home / "shortcut/cluster.yaml" if way == "linked project" else FILE
    code, _, said = desk.holdfast("plan", "-f", str(file))
    assert code == Exit.OK, said


SMALL = "name: x\nhosts: {a: 10.5.0.1}\nlayers:\n  app: {source: %s, command: serve}\n"
SETTINGS = SMALL.replace("source: %s, command: serve", "image: example.org/web:1, settings: {/etc/a: %s}")


@pytest.mark.parametrize(
    ("name", "entries", "fault"),
    [
        ("here/../home/key", {"here": Path()}, "leads out of"),
        ("a", {"a": Path(".GIT/config"), ".GIT/config": ""}, "leads into .git"),
        ("a", {"a": Path("lib/.git/config"), "lib/.git/config": ""}, "leads into .git"),
        ("a", {"a": Path(".env"), ".env": "", ".gitignore": ".env"}, "to something that git ignores"),
        ("a", {"a": Path("keys/b"), "keys/b": "", ".gitignore": "keys/"}, "to something that git ignores"),
        ("../home/back", {"../home/back": Path("../project/a"), "a": Path("../home/key")}, "leads out of"),
    ],
)
def test_roundabout_ways_are_refused(desk, name, entries, fault):
    write_tree(desk.folder, {"cluster.yaml": SETTINGS % name, "../home/key": ""} | entries)
    with pytest.raises(KnownError, match=fault):
        load(FILE)


def test_an_ignored_link_is_the_operators_unless_git_tracks_it(desk):
    write_tree(desk.folder, {"cluster.yaml": SETTINGS % "keys/a", "keys/a": Path("b"), "keys/b": ""})
    commit_all(desk.folder)
    (desk.folder / ".gitignore").write_text("keys/")
    with pytest.raises(KnownError, match="git ignores"):
        load(FILE)
    shutil.rmtree(desk.folder / ".git")
    assert load(FILE).layers["app"]


def test_a_committed_link_leads_only_to_what_is_committed(desk):
    write_tree(desk.folder, {"cluster.yaml": SETTINGS % "app.conf", "app.conf": Path(".env")})
    commit_all(desk.folder)
    (desk.folder / ".env").write_text("KEY=marker")
    with pytest.raises(KnownError, match="git does not track"):
        load(FILE)


def test_a_link_in_the_repository_around_the_folder_stays_in_that(desk):
    entries = {"deploy/cluster.yaml": SMALL % "../site", "site": Path("web"), "web/a": "", "../home/key": ""}
    write_tree(desk.folder, entries)
    commit_all(desk.folder)
    file = desk.folder / "deploy" / FILE
    spec = load(file)
    assert [name for name, _, _ in tree_of(file, spec, spec.sources["app"])] == ["a"]
    (desk.folder / "site").unlink()
    (desk.folder / "site").symlink_to("../home")
    with pytest.raises(KnownError, match="leads out of"):
        load(file)


def test_a_home_folder_in_git_is_no_project(desk, monkeypatch):
    home = desk.folder.parent / "home"
    monkeypatch.setenv("HOME", str(home))
    write_tree(
        home, {"a.conf": Path("../disk/a"), "../disk/a": "", "../project/cluster.yaml": SETTINGS % "../home/a.conf"}
    )
    commit_all(home)
    assert load(FILE).layers["app"]


def test_the_copy_for_a_lab_follows_no_link_of_the_original(desk):
    write_tree(desk.folder, {"cluster.yaml": SMALL % "site", "site": Path("../home"), "../home/key": ""})
    assert desk.holdfast("lab", "copy", "../trial")[0] == Exit.OK
    with pytest.raises(KnownError, match="leads out of"):
        load(Path("../trial/cluster.yaml"))


def test_ssh_gets_no_certificate_through_a_link(desk):
    entries = {"site/a": "", "id": PRIVATE_KEY, "id-cert.pub": Path("../key")}
    write_tree(desk.folder, entries | {"cluster.yaml": SMALL % "site" + "ssh: {key: id}"})
    with pytest.raises(KnownError, match=r"through the link 'id-cert\.pub'"):
        load(FILE)


def test_a_named_file_is_no_hard_link_to_an_outside_file(desk):
    write_tree(desk.folder, {"cluster.yaml": SETTINGS % "a", "../home/key": ""})
    (desk.folder / "a").hardlink_to("../home/key")
    with pytest.raises(KnownError, match="'a' is a hard link to a file outside"):
        load(FILE)
    Path("../home/key").rename("b")
    assert load(FILE).layers["app"]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "command"),
    [
        ("cluster-host-keys.json", "plan"),
        ("answers.yaml", "show design"),
        ("prices.yaml", "show design"),
        (".holdfast/vault.json", "secret list"),
        (".holdfast/.gitignore", "check"),
        (".holdfast/runs/a/run.json", "show history"),
        ("page.html", "app maintenance on --page page.html"),
        (".env", "secret import .env"),
        ("plan.json", "plan --out plan.json"),
        ("design.svg", "show design design.md"),
        ("other.yaml", "check -f other.yaml"),
    ],
)
def test_a_file_beside_the_cluster_file_is_no_link_either(desk, name, command):
    marker = desk.folder.parent / "marker"
    marker.write_text("{}")
    write_tree(desk.folder, {"cluster.yaml": SMALL % "site", "site/a": "", "answers.yaml": "peak: 2"})
    (desk.folder / name).unlink(missing_ok=True)
    write_tree(desk.folder, {name: marker})
    if not name.startswith(".holdfast"):
        commit_all(desk.folder)
    with opened_paths() as opened:
        code, _, said = desk.holdfast(*command.split())
    assert (str(marker) in opened, code != Exit.OK, "link" in said) == (False, True, True), said


def test_the_operators_own_link_may_be_named_on_the_command_line(desk):
    write_tree(desk.folder, {"cluster.yaml": SMALL % "site", "site/a": "", "../vars": "TOKEN=abcdefgh\n"})
    commit_all(desk.folder)
    (desk.folder / ".env").symlink_to("../vars")
    code, _, said = desk.holdfast("secret", "import", ".env")
    assert code == Exit.OK, said
