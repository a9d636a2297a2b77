"""The verb that begins: a first cluster file, planned for what is needed, and an application to see it work."""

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
from holdfast.cli.untried import warn_of_untried
from holdfast.design import planning
from holdfast.design.errors import SpecError
from holdfast.design.load import cluster_text
from holdfast.design.planning import first_file as first
from holdfast.design.planning.answers import Answers, SecondPlace
from holdfast.design.planning.first_file import BARE, FEWEST, TOKEN_FILE, Servers, first_file, lab_servers, spec_of
from holdfast.design.planning.prices import PRICES, PRICES_FILE, load_prices
from holdfast.design.planning.propose import assess, propose
from holdfast.design.planning.reading import ANSWERS_FILE, answers_text, checked, load_answers, understood
from holdfast.design.planning.units import slug
from holdfast.model.errors import Exit, KnownError, UsageError
from holdfast.model.fields import WordError, address, network, shown
from holdfast.views.proposal import proposal_lines
from holdfast.views.text import listed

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
    named = _in_network(named_servers(servers or (), vip, standby or ()), public or (), subnet)
    wanted, prices = _answers(file, answers, answer or ()), load_prices(file)
    if ask or (not (wanted or named or file.exists()) and sys.stdin.isatty()):
        wanted = interview(dict(wanted.given) if wanted else {}, prices)
    applied = (file.parent / ".holdfast/vault.json").exists()
    own = file.exists() and (applied or not first.untouched(cluster_text(file)))
    if (own and named) or (file.exists() and not wanted):
        raise KnownError(f"{file} already exists and was not changed. Next: holdfast check")
    if not wanted:
        _write(file, first_file(cluster_name(file), named or lab_servers(FEWEST)), BARE, named)
        return
    _keep(file, wanted)
    if own:
        found, text = assess(wanted, prices, open_design(file)), ""
    else:
        if file.exists() and not named:
            named = _as_before(file, wanted)
        with _of_these_servers():
            found, text = propose(wanted, prices, slug(wanted.given.get("name", "")) or cluster_name(file), named)
    show(proposal_lines(found))
    say(f"To plan again, change {file.parent / ANSWERS_FILE} or {PRICES_FILE} and run holdfast init; or add --ask.")
    if text:
        _write(file, text, wanted, named)
    elif own:
        say(f"{file} was edited or applied, so it stays as it is. This plan is for its hosts.")
    else:
        say(f"{file} stays as it is, from earlier answers." if file.exists() else "No cluster file is written.")
    if found.refusals:
        raise typer.Exit(Exit.UNFIT)


def _answers(file: Path, named: Path | None, options: Sequence[str]) -> Answers | None:
    """Return the answers of a file, changed by options; None without either."""
    kept = load_answers(file, named)
    given = dict(kept.given) if kept else {}
    for each in options:
        key, equals, text = each.partition("=")
        if not equals:
            raise UsageError(f"--answer {shown(each)}: write it as KEY=ANSWER, such as data=5GB")
        with _about(f"--answer {key}:"):
            given[key.strip()] = checked(key.strip(), text)
    with _about("--answer database:"):
        return understood(given) if options else kept


@contextmanager
def _about(what: str, hint: str = "") -> Iterator[None]:
    try:
        yield
    except WordError as error:
        raise UsageError(f"{what} {error}; {error.hint or hint}".removesuffix("; ")) from None


def _keep(file: Path, wanted: Answers) -> None:
    """Write answers and prices beside the cluster file. A file that has these answers already keeps its comments."""
    try:
        kept = load_answers(file)
    except SpecError:
        kept = None
    if kept != wanted:
        (file.parent / ANSWERS_FILE).write_text(answers_text(wanted), encoding="utf-8")
    if not (file.parent / PRICES_FILE).exists():
        (file.parent / PRICES_FILE).write_text(PRICES)


def _write(file: Path, text: str, wanted: Answers, named: Servers | None) -> None:
    with _of_these_servers():
        spec = spec_of(text)
    if spec.entry.announce and not (file.parent / TOKEN_FILE).exists():
        raise UsageError(f"save the provider's API token as {file.parent / TOKEN_FILE}, and repeat this command")
    file.write_text(first.stamped(text), encoding="utf-8")
    folders = {file.parent / name: app for name, app in first.app_folders(wanted).items()}
    say(f"{file} is written, for the code in {listed([f'{each}/' for each in folders])}.")
    for folder, app in folders.items():
        if not folder.exists():
            _sample(folder, app.software.sample, app.layout.root)
    warn_of_untried(spec)
    lab = "sudo holdfast lab up; sudo holdfast apply" if len(spec.hosts) <= LARGEST_LAB else "holdfast describe"
    if not named and wanted is not BARE:
        say("Its addresses are a lab's. To name real servers: holdfast init ADDRESS... (docs/how-to/plan.md)")
    say(f"Next: holdfast check; {'holdfast plan' if named else lab}")


def _sample(folder: Path, sample: str, root: str) -> None:
    if sample == WORDPRESS.name:
        shutil.copytree(WORDPRESS, folder)
    for path in (folder / each for each in SAMPLES.get(sample, "").format(root=root).split()):
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text((files(planning) / f"templates/{path.name}.sample").read_text())


@contextmanager
def _of_these_servers() -> Iterator[None]:
    """Tell the faults of a file that nobody has seen without their lines."""
    try:
        yield
    except SpecError as error:
        faults = "; ".join(each.message for each in error.problems)
        raise UsageError(f"no cluster can be made of these servers: {faults}") from error


def named_servers(hosts: Sequence[str], vip: str, standby: Sequence[str]) -> Servers | None:
    """Return the servers of the command line. Those without a name get the names of a lab's machines."""
    if not hosts:
        if vip or standby:
            raise UsageError("--vip and --standby need the servers of the main site: holdfast init ADDRESS...")
        return None
    lab = lab_servers(len(hosts), len(standby))
    return Servers(_named(hosts, lab.hosts), vip and _address(vip), _named(standby, lab.standby))


def _named(servers: Sequence[str], usual: Iterable[str]) -> Mapping[str, str]:
    found: dict[str, str] = {}
    for server in servers:
        name, _, where = server.rpartition("=")
        name = name or next(each for each in usual if each not in found)
        if name in found:
            raise UsageError(f"{server}: give each server a name of its own, as NAME=ADDRESS")
        found[name] = _address(where)
    return found


def _address(text: str) -> str:
    with _about("each address", "to name a server, write NAME=ADDRESS"):
        return address(text)


def _in_network(servers: Servers | None, public: Sequence[str], subnet: str) -> Servers | None:
    """Return servers with their public addresses and their network. Raises UsageError rather than guess."""
    names = [*servers.hosts, *servers.standby] if servers else []
    if len(public) not in (0, len(names)) or (subnet and not servers):
        raise UsageError("--network and --public need the servers' addresses, and --public is given once for each")
    if servers and servers.network.prefixlen < 24 and not (subnet or servers.tunnelled):
        raise UsageError(
            "these servers may be in different subnets, and a floating address moves only within one. A server in "
            "another building belongs under --standby. If they share one subnet or a cloud's network, name it: "
            f"--network {servers.network}"
        )
    with _about("--network"):
        outside = dict(zip(names, map(_address, public), strict=False))
        return servers and replace(servers, public=outside, subnet=subnet and network(subnet))


def _as_before(file: Path, wanted: Answers) -> Servers | None:
    """Return the servers that an earlier `init` was given, if any."""
    spec = spec_of(cluster_text(file))
    sites = [
        {it.name: it.external_address if spec.wireguard else it.address for it in each.hosts} for each in spec.by_site
    ]
    found = Servers(sites[0], spec.by_site[0].entry.vip or "", sites[1] if spec.sites else {})
    if found.in_lab:
        return None
    public = {each.name: each.public for each in spec.hosts if each.public and not spec.wireguard}
    standby = found.standby if wanted.second_place is SecondPlace.STANDBY else {}
    return replace(found, standby=standby, public=public, subnet=str(spec.by_site[0].network))


def cluster_name(file: Path) -> str:
    """Return the name of a file's folder, as a cluster can have it."""
    return slug(file.resolve().parent.name) or "shop"
