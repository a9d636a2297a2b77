"""Plan a first cluster file from the user's answers, and write it with a sample application."""

import re
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from importlib.resources import files
from pathlib import Path

from holdfast.cli.terminal import say, show
from holdfast.common.errors import KnownError, UsageError
from holdfast.common.text import format_list
from holdfast.config.errors import SpecError
from holdfast.config.load import cluster_text
from holdfast.config.spec import Spec
from holdfast.core.opening import CLUSTER_FILE, open_design
from holdfast.features.init import planning
from holdfast.features.init.new_files import refuse_foreign_state, write_files
from holdfast.features.init.output import proposal_lines
from holdfast.features.init.planning.answers import Answers, SecondPlace
from holdfast.features.init.planning.first_file import (
    DEFAULT_ANSWERS,
    MIN_SERVERS,
    TOKEN_FILE,
    Servers,
    add_stamp,
    app_folders,
    first_file,
    is_unedited,
    lab_servers,
    spec_of,
)
from holdfast.features.init.planning.prices import PRICES, PRICES_FILE, Prices
from holdfast.features.init.planning.propose import assess, propose
from holdfast.features.init.planning.reading import ANSWERS_FILE, format_answers_file, load_answers
from holdfast.features.init.planning.units import slugify
from holdfast.features.init.project.folder import MANIFESTS, read_project

WORDPRESS = Path(__file__).parents[2] / "demo-files/wordpress"
# The files of the sample application for each runtime. {root} stands for the document root.
SAMPLE_FILES = {
    "python": ("main.py",),
    "php": ("{root}/index.php",),
    "static": ("{root}/index.html",),
    "node": ("server.js",),
    "container": ("Containerfile", "main.py"),
}
# A lab is suggested only for a cluster with at most this many hosts.
MAX_LAB_HOSTS = 6
LAB_BEFORE_SECRETS = "Run sudo holdfast lab up before you set a secret: a lab refuses secrets that were set earlier."
# Hidden files, documents, keys, dumps and Holdfast's own files. They do not make a folder a project.
_NO_CODE = re.compile(
    r"(?i)(.*/)?(\..*|licen[cs]e|readme|design\.html|.*\.(md|txt|pdf|ya?ml|key|token|known_hosts|sql|gz|dump))"
)


def plan_first_file(file: Path, answers: Answers | None, prices: Prices, given_servers: Servers | None) -> bool:
    """Show the proposal for the user's answers, and write the cluster file unless it was edited or applied.

    Returns whether Holdfast fits the user's needs. Raises KnownError if the file exists and there are no answers, or
    if servers are given for a file that must not be overwritten.
    """
    was_applied = (file.parent / ".holdfast/vault.json").exists()
    must_keep_file = file.exists() and (was_applied or not is_unedited(cluster_text(file)))
    if (must_keep_file and given_servers) or (file.exists() and not answers):
        raise KnownError(f"{file} already exists, so init has left it as it is. Next: holdfast check")
    if not answers and holds_code(file):
        manifests = read_project(file.parent).find(rf"[\w.-]+/({MANIFESTS}|Dockerfile|index\.php)")
        if parts := sorted({f"{name.partition('/')[0]}/" for name in manifests}):
            say(
                f"Nothing is written, because the project is in {format_list(parts)}. Run init there. Several parts "
                "become layers of one cluster file, each with its `source` and `path` (docs/how-to/several-apps.md)."
            )
            return False
        say(
            "init recognises no project here, so nothing is written. Add a Dockerfile for production or PHP's "
            "index.php, or name the folder of a static site with --static FOLDER (docs/how-to/from-folder.md). "
            "For a sample application, run init in an empty folder."
        )
        return False
    if not answers:
        text = first_file(cluster_name(file), given_servers or lab_servers(MIN_SERVERS))
        _write_cluster_file(file, text, DEFAULT_ANSWERS, given_servers)
        return True
    _save_answers(file, answers)
    if must_keep_file:
        proposal, text = assess(answers, prices, open_design(file)), ""
    else:
        if file.exists() and not given_servers:
            given_servers = _read_previous_servers(file, answers)
        name = slugify(answers.texts.get("name", "")) or cluster_name(file)
        with _convert_spec_errors():
            proposal, text = propose(answers, prices, name, given_servers)
    show(proposal_lines(proposal))
    say(
        f"To plan again, edit {file.parent / ANSWERS_FILE} or {PRICES_FILE} and run holdfast init. "
        "To answer the questions again, run holdfast init --ask."
    )
    if text:
        _write_cluster_file(file, text, answers, given_servers)
        if missing := [f"{name}/" for name in app_folders(answers) if not (file.parent / name).exists()]:
            say(
                f"This folder is a project, so there is no sample in {format_list(missing)}. First set `source` "
                "and the command to your own."
            )
            return False
    elif must_keep_file:
        say(f"{file} was edited or applied, so it stays as it is. The plan above is for its hosts.")
    elif file.exists():
        say(f"{file} stays as it is; it reflects your earlier answers.")
    else:
        say("No cluster file is written.")
    return not proposal.refusals


def holds_code(file: Path) -> bool:
    """Return whether the cluster file's folder is somebody's project. A cluster's subfolders do not count."""
    has_cluster = (file.parent / CLUSTER_FILE).exists() or file.exists()
    names = (name for name in read_project(file.parent).names if not (has_cluster and "/" in name))
    return not all(map(_NO_CODE.fullmatch, names))


def _save_answers(file: Path, answers: Answers) -> None:
    """Write the answers beside the cluster file, and also the default prices if there is no prices file yet.

    If the answers have not changed, their file is not rewritten, so that the user's comments in it survive.
    """
    try:
        saved_answers = load_answers(file)
    except SpecError:
        saved_answers = None
    texts = {ANSWERS_FILE: format_answers_file(answers)} if saved_answers != answers else {}
    if not (file.parent / PRICES_FILE).exists():
        texts[PRICES_FILE] = PRICES
    write_files(file.parent, texts, replaceable=(ANSWERS_FILE,))


def _write_cluster_file(file: Path, text: str, answers: Answers, servers: Servers | None) -> None:
    spec = check_generated_file(text)
    if spec.edge.announce and not (file.parent / TOKEN_FILE).exists():
        raise UsageError(f"save the provider's API token as {file.parent / TOKEN_FILE}, and repeat this command")
    refuse_foreign_state(file.parent)
    texts, folders = {file.name: add_stamp(text)}, app_folders(answers)
    is_project = holds_code(file)
    for folder, app in folders.items():
        if not is_project and not (file.parent / folder).exists():
            texts |= {
                f"{folder}/{name}": sample for name, sample in _read_sample(app.software.sample, app.layout.root)
            }
    write_files(file.parent, texts, replaceable=(file.name,))
    say(f"wrote {file}, which deploys the code in {format_list([f'{file.parent / name}/' for name in folders])}.")
    commands_without_servers = (
        "sudo holdfast lab up; sudo holdfast apply" if len(spec.hosts) <= MAX_LAB_HOSTS else "holdfast show design"
    )
    if not servers and answers is not DEFAULT_ANSWERS:
        say("The file uses lab addresses. To use real servers: holdfast init ADDRESS... (docs/how-to/plan.md)")
    say(f"Next: holdfast check; {'holdfast plan' if servers else commands_without_servers}")


def _read_sample(sample: str, root: str) -> Iterator[tuple[str, str]]:
    """Yield the relative name and the text of each file of a sample application."""
    if sample == WORDPRESS.name:
        for path in filter(Path.is_file, WORDPRESS.rglob("*")):
            yield path.relative_to(WORDPRESS).as_posix(), path.read_text(encoding="utf-8")
    for name in SAMPLE_FILES.get(sample, ()):
        path = Path(name.format(root=root))
        yield path.as_posix(), (files(planning) / f"templates/{path.name}.sample").read_text(encoding="utf-8")


def check_generated_file(text: str) -> Spec:
    """Return the spec of a cluster file that is not written yet. Raises UsageError."""
    with _convert_spec_errors():
        return spec_of(text)


def is_sound(file: Path) -> bool:
    """Return whether a new cluster file yields a Design, and otherwise print its errors."""
    try:
        return bool(open_design(file))
    except SpecError as error:
        say(f"The file needs these corrections:\n{error}")
        return False


@contextmanager
def _convert_spec_errors() -> Iterator[None]:
    """Turn a SpecError into a UsageError without line numbers: the user has never seen the generated file."""
    try:
        yield
    except SpecError as error:
        messages = "; ".join(problem.message for problem in error.problems)
        raise UsageError(f"init cannot write a valid cluster file: {messages}") from error


def _read_previous_servers(file: Path, answers: Answers) -> Servers | None:
    """Return the servers that an earlier `init` was given, if any."""
    spec = spec_of(cluster_text(file))
    addresses_by_site = [
        {host.name: host.external_address if spec.wireguard else host.address for host in site.hosts}
        for site in spec.by_site
    ]
    main_site = spec.by_site[0]
    standby_addresses = addresses_by_site[1] if spec.sites else {}
    servers = Servers(addresses_by_site[0], main_site.edge.vip or "", standby_addresses)
    if servers.in_lab:
        return None
    public_addresses = {host.name: host.public for host in spec.hosts if host.public and not spec.wireguard}
    standby_servers = servers.standby if answers.second_place is SecondPlace.STANDBY else {}
    return replace(servers, standby=standby_servers, public=public_addresses, subnet=str(main_site.network))


def cluster_name(file: Path) -> str:
    """Derive a valid cluster name from the name of the file's folder."""
    return slugify(file.resolve().parent.name) or "shop"
