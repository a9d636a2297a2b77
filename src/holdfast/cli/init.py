"""The ``init`` command: plan a first cluster file from the user's needs, and write a sample application."""

import shutil
import sys
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import replace
from importlib.resources import files
from pathlib import Path
from typing import Annotated

import typer

from holdfast.cli.common import CLUSTER_FILE, FileOption, open_design
from holdfast.cli.interview import interview
from holdfast.cli.terminal import say, show
from holdfast.design import planning
from holdfast.design.errors import SpecError
from holdfast.design.load import cluster_text
from holdfast.design.planning import first_file as first
from holdfast.design.planning.answers import Answers, SecondPlace
from holdfast.design.planning.first_file import (
    DEFAULT_ANSWERS,
    MIN_SERVERS,
    TOKEN_FILE,
    Servers,
    first_file,
    lab_servers,
    spec_of,
)
from holdfast.design.planning.prices import PRICES, PRICES_FILE, load_prices
from holdfast.design.planning.propose import assess, propose
from holdfast.design.planning.reading import (
    ANSWERS_FILE,
    format_answers_file,
    interpret_answers,
    load_answers,
    validate_answer,
)
from holdfast.design.planning.units import slugify
from holdfast.model.errors import Exit, KnownError, UsageError
from holdfast.model.fields import FieldError, check_address, check_network, quote_input
from holdfast.views.proposal import proposal_lines
from holdfast.views.text import format_list

WORDPRESS = Path(__file__).parents[1] / "demo-files/wordpress"
SAMPLES = {"python": "main.py", "php": "{root}/index.php", "static": "{root}/index.html", "node": "server.js"}
SAMPLES["container"] = "Containerfile main.py"
LARGEST_LAB = 6


def init(
    servers: Annotated[
        list[str] | None,
        typer.Argument(help="Your servers, as NAME=ADDRESS or ADDRESS; machines of a lab when left out."),
    ] = None,
    vip: Annotated[str, typer.Option("--vip", help="The floating address: a free one in the servers' network.")] = "",
    standby: Annotated[
        list[str] | None, typer.Option("--standby", help="A server at a second site. May be repeated.")
    ] = None,
    public: Annotated[list[str] | None, typer.Option("--public", help="Each server's public address.")] = None,
    subnet: Annotated[str, typer.Option("--network", help="The servers' subnet, if it is not a /24.")] = "",
    answers: Annotated[
        Path | None, typer.Option("--answers", help=f"A file with answers, instead of {ANSWERS_FILE}; - for stdin.")
    ] = None,
    answer: Annotated[
        list[str] | None, typer.Option("--answer", "-a", help="Give or change one answer: data=5GB. May be repeated.")
    ] = None,
    ask: Annotated[bool, typer.Option("--ask", help="Go through the questions, even if there are answers.")] = False,
    file: FileOption = CLUSTER_FILE,
) -> None:
    """Ask what you need, compare alternatives with their prices, and write a first cluster file and application.

    If Holdfast does not fit, it says why and what would, and exits with 7. Your answers are kept in answers.yaml:
    change them and run it again. A cluster file that you have edited or applied is never overwritten.
    """
    given_servers = _with_network(parse_servers(servers or (), vip, standby or ()), public or (), subnet)
    needs, prices = _read_answers(file, answers, answer or ()), load_prices(file)
    if ask or (not (needs or given_servers or file.exists()) and sys.stdin.isatty()):
        needs = interview(dict(needs.given) if needs else {}, prices)
    applied = (file.parent / ".holdfast/vault.json").exists()
    is_user_file = file.exists() and (applied or not first.is_unedited(cluster_text(file)))
    if (is_user_file and given_servers) or (file.exists() and not needs):
        raise KnownError(f"{file} already exists and was not changed. Next: holdfast check")
    if not needs:
        _write_cluster_file(
            file,
            first_file(cluster_name(file), given_servers or lab_servers(MIN_SERVERS)),
            DEFAULT_ANSWERS,
            given_servers,
        )
        return
    _save_answers(file, needs)
    if is_user_file:
        proposal, text = assess(needs, prices, open_design(file)), ""
    else:
        if file.exists() and not given_servers:
            given_servers = _previous_servers(file, needs)
        with _spec_errors_as_usage():
            proposal, text = propose(
                needs, prices, slugify(needs.given.get("name", "")) or cluster_name(file), given_servers
            )
    show(proposal_lines(proposal))
    say(f"To plan again, change {file.parent / ANSWERS_FILE} or {PRICES_FILE} and run holdfast init; or add --ask.")
    if text:
        _write_cluster_file(file, text, needs, given_servers)
    elif is_user_file:
        say(f"{file} was edited or applied, so it stays as it is. This plan is for its hosts.")
    else:
        say(f"{file} stays as it is, from earlier answers." if file.exists() else "No cluster file is written.")
    if proposal.refusals:
        raise typer.Exit(Exit.UNFIT)


def _read_answers(file: Path, answers_file: Path | None, options: Sequence[str]) -> Answers | None:
    """Return the answers from a file, overridden by the --answer options; None if there are neither."""
    saved = load_answers(file, answers_file)
    given = dict(saved.given) if saved else {}
    for option in options:
        key, equals, text = option.partition("=")
        if not equals:
            raise UsageError(f"--answer {quote_input(option)}: write it as KEY=ANSWER, such as data=5GB")
        with _as_usage_error(f"--answer {key}:"):
            given[key.strip()] = validate_answer(key.strip(), text)
    with _as_usage_error("--answer database:"):
        return interpret_answers(given) if options else saved


@contextmanager
def _as_usage_error(prefix: str, hint: str = "") -> Iterator[None]:
    try:
        yield
    except FieldError as error:
        raise UsageError(f"{prefix} {error}; {error.hint or hint}".removesuffix("; ")) from None


def _save_answers(file: Path, answers: Answers) -> None:
    """Write answers and prices beside the cluster file. Unchanged answers are not rewritten, so comments survive."""
    try:
        saved = load_answers(file)
    except SpecError:
        saved = None
    if saved != answers:
        (file.parent / ANSWERS_FILE).write_text(format_answers_file(answers), encoding="utf-8")
    if not (file.parent / PRICES_FILE).exists():
        (file.parent / PRICES_FILE).write_text(PRICES)


def _write_cluster_file(file: Path, text: str, answers: Answers, servers: Servers | None) -> None:
    with _spec_errors_as_usage():
        spec = spec_of(text)
    if spec.entry.announce and not (file.parent / TOKEN_FILE).exists():
        raise UsageError(f"save the provider's API token as {file.parent / TOKEN_FILE}, and repeat this command")
    file.write_text(first.add_stamp(text), encoding="utf-8")
    folders = {file.parent / name: app for name, app in first.app_folders(answers).items()}
    say(f"{file} is written, for the code in {format_list([f'{path}/' for path in folders])}.")
    for folder, app in folders.items():
        if not folder.exists():
            _write_sample(folder, app.software.sample, app.layout.root)
    lab_commands = (
        "sudo holdfast lab up; sudo holdfast apply" if len(spec.hosts) <= LARGEST_LAB else "holdfast describe"
    )
    if not servers and answers is not DEFAULT_ANSWERS:
        say("Its addresses are a lab's. To name real servers: holdfast init ADDRESS... (docs/how-to/plan.md)")
    say(f"Next: holdfast check; {'holdfast plan' if servers else lab_commands}")


def _write_sample(folder: Path, sample: str, root: str) -> None:
    if sample == WORDPRESS.name:
        shutil.copytree(WORDPRESS, folder)
    for path in (folder / name for name in SAMPLES.get(sample, "").format(root=root).split()):
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text((files(planning) / f"templates/{path.name}.sample").read_text())


@contextmanager
def _spec_errors_as_usage() -> Iterator[None]:
    """Turn a SpecError into a UsageError without line numbers: the user has never seen the generated file."""
    try:
        yield
    except SpecError as error:
        messages = "; ".join(problem.message for problem in error.problems)
        raise UsageError(f"no cluster can be made of these servers: {messages}") from error


def parse_servers(hosts: Sequence[str], vip: str, standby: Sequence[str]) -> Servers | None:
    """Parse the servers given on the command line. Unnamed servers get the default names of lab machines."""
    if not hosts:
        if vip or standby:
            raise UsageError("--vip and --standby need the servers of the main site: holdfast init ADDRESS...")
        return None
    lab = lab_servers(len(hosts), len(standby))
    return Servers(_name_servers(hosts, lab.hosts), vip and _parse_address(vip), _name_servers(standby, lab.standby))


def _name_servers(servers: Sequence[str], default_names: Iterable[str]) -> Mapping[str, str]:
    addresses: dict[str, str] = {}
    for server in servers:
        name, _, address_text = server.rpartition("=")
        name = name or next(candidate for candidate in default_names if candidate not in addresses)
        if name in addresses:
            raise UsageError(f"{server}: give each server a name of its own, as NAME=ADDRESS")
        addresses[name] = _parse_address(address_text)
    return addresses


def _parse_address(text: str) -> str:
    with _as_usage_error("each address", "to name a server, write NAME=ADDRESS"):
        return check_address(text)


def _with_network(servers: Servers | None, public: Sequence[str], subnet: str) -> Servers | None:
    """Return the servers with their public addresses and subnet. Raises UsageError instead of guessing."""
    names = [*servers.hosts, *servers.standby] if servers else []
    if len(public) not in (0, len(names)) or (subnet and not servers):
        raise UsageError("--network and --public need the servers' addresses, and --public is given once for each")
    if servers and servers.network.prefixlen < 24 and not (subnet or servers.tunnelled):
        raise UsageError(
            "these servers may be in different subnets, and a floating address moves only within one. A server in "
            "another building belongs under --standby. If they share one subnet or a cloud's network, name it: "
            f"--network {servers.network}"
        )
    with _as_usage_error("--network"):
        public_addresses = dict(zip(names, map(_parse_address, public), strict=False))
        return servers and replace(servers, public=public_addresses, subnet=subnet and check_network(subnet))


def _previous_servers(file: Path, answers: Answers) -> Servers | None:
    """Return the servers that an earlier `init` was given, if any."""
    spec = spec_of(cluster_text(file))
    sites = [
        {host.name: host.external_address if spec.wireguard else host.address for host in site.hosts}
        for site in spec.by_site
    ]
    servers = Servers(sites[0], spec.by_site[0].entry.vip or "", sites[1] if spec.sites else {})
    if servers.in_lab:
        return None
    public = {host.name: host.public for host in spec.hosts if host.public and not spec.wireguard}
    standby = servers.standby if answers.second_place is SecondPlace.STANDBY else {}
    return replace(servers, standby=standby, public=public, subnet=str(spec.by_site[0].network))


def cluster_name(file: Path) -> str:
    """Derive a valid cluster name from the name of the file's folder."""
    return slugify(file.resolve().parent.name) or "shop"
