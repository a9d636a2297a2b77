"""The ``init`` command: plan a first cluster file from the user's needs, and write a sample application."""

import sys
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Annotated

import typer

from holdfast.cli.common import FileOption
from holdfast.cli.interview import interview
from holdfast.design.planning.answers import Answers
from holdfast.design.planning.first_file import Servers, lab_servers
from holdfast.design.planning.prices import load_prices
from holdfast.design.planning.reading import ANSWERS_FILE, interpret_answers, load_answers, validate_answer
from holdfast.model.errors import Exit, UsageError
from holdfast.model.fields import FieldError, check_address, check_app_domain, check_network, quote_input
from holdfast.views.terminal import read_answer
from holdfast.workflows.clusters import CLUSTER_FILE
from holdfast.workflows.compose import translate_compose_files
from holdfast.workflows.init import plan_first_file


def init(
    servers: Annotated[
        list[str] | None,
        typer.Argument(help="Your servers, as NAME=ADDRESS or ADDRESS. Without any, a lab's machines are used."),
    ] = None,
    vip: Annotated[str, typer.Option("--vip", help="The floating address: a free one in the servers' network.")] = "",
    standby: Annotated[
        list[str] | None, typer.Option("--standby", help="A server at a second site. May be repeated.")
    ] = None,
    public: Annotated[
        list[str] | None, typer.Option("--public", help="A public address; once for each server.")
    ] = None,
    subnet: Annotated[str, typer.Option("--network", help="The servers' subnet, if it is not a /24.")] = "",
    answers: Annotated[
        Path | None, typer.Option("--answers", help=f"A file with answers, instead of {ANSWERS_FILE}; - for stdin.")
    ] = None,
    answer: Annotated[
        list[str] | None, typer.Option("--answer", "-a", help="Give or change one answer: data=5GB. May be repeated.")
    ] = None,
    ask: Annotated[bool, typer.Option("--ask", help="Go through the questions, even if there are answers.")] = False,
    compose: Annotated[
        list[Path] | None, typer.Option("--compose", help="Translate this Compose file. Repeat it for overrides.")
    ] = None,
    domain: Annotated[str, typer.Option("--domain", help="With --compose: the application's DNS name.")] = "",
    file: FileOption = CLUSTER_FILE,
) -> None:
    """Ask what you need, compare alternatives with their prices, and write a first cluster file and application.

    If Holdfast does not fit your needs, the command says why, suggests an alternative, and exits with 7. Your answers
    are kept in answers.yaml, so you can change them and run the command again. A cluster file that you have edited or
    applied is never overwritten.

    With --compose it translates a Compose file instead, and lists whatever it leaves out. It exits with 7 if a
    service will not work until you change the new file.
    """
    if (compose and (answers or answer or ask)) or (domain and not compose):
        raise UsageError("--compose takes no answers, and --domain needs --compose")
    if compose and not servers and not file.exists() and sys.stdin.isatty():
        servers = read_answer("Your servers' addresses (Enter for a lab)").replace(",", " ").split()
        vip = vip or (read_answer("A free address that floats between them (Enter for none)") if servers else "")
        domain = domain or read_answer("The application's domain (Enter to set it later)")
    given_servers = _with_network(parse_servers(servers or (), vip, standby or ()), public or (), subnet)
    if compose:
        with _as_usage_error("--domain"):
            domain = domain and check_app_domain(domain)
        if not translate_compose_files(compose, file, given_servers, domain):
            raise typer.Exit(Exit.UNFIT)
        return
    given_answers, prices = _read_answers(file, answers, answer or ()), load_prices(file)
    has_input = given_answers or given_servers or file.exists()
    if ask or (not has_input and sys.stdin.isatty()):
        given_answers = interview(dict(given_answers.texts) if given_answers else {}, prices)
    if not plan_first_file(file, given_answers, prices, given_servers):
        raise typer.Exit(Exit.UNFIT)


def _read_answers(file: Path, answers_file: Path | None, options: Sequence[str]) -> Answers | None:
    """Return the answers from a file, overridden by the --answer options; None if neither is given."""
    saved_answers = load_answers(file, answers_file)
    answer_texts = dict(saved_answers.texts) if saved_answers else {}
    for option in options:
        key, separator, text = option.partition("=")
        if not separator:
            raise UsageError(f"--answer {quote_input(option)}: write it as KEY=ANSWER, such as data=5GB")
        with _as_usage_error(f"--answer {key}:"):
            answer_texts[key.strip()] = validate_answer(key.strip(), text)
    # Each answer has been validated on its own, but the chosen database may not suit the chosen software.
    with _as_usage_error("--answer database:"):
        return interpret_answers(answer_texts) if options else saved_answers


@contextmanager
def _as_usage_error(prefix: str, hint: str = "") -> Iterator[None]:
    """Turn a FieldError into a UsageError that begins with ``prefix``. ``hint`` is the default hint."""
    try:
        yield
    except FieldError as error:
        raise UsageError(f"{prefix} {error}; {error.hint or hint}".removesuffix("; ")) from None


def parse_servers(hosts: Sequence[str], vip: str, standby: Sequence[str]) -> Servers | None:
    """Parse the servers given on the command line. Unnamed servers get the default names of lab machines."""
    if not hosts:
        if vip or standby:
            raise UsageError("--vip and --standby need the servers of the main site: holdfast init ADDRESS...")
        return None
    lab = lab_servers(len(hosts), len(standby))
    return Servers(_parse_hosts(hosts, lab.hosts), vip and _parse_address(vip), _parse_hosts(standby, lab.standby))


def _parse_hosts(servers: Sequence[str], default_names: Iterable[str]) -> Mapping[str, str]:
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
    """Return the servers with their public addresses and subnet.

    Raises UsageError if the options are invalid, or if the servers are not in one /24 and no subnet is given.
    Servers without a private network are connected through a tunnel, so they need no common subnet.
    """
    names = [*servers.hosts, *servers.standby] if servers else []
    if len(public) not in (0, len(names)) or (subnet and not servers):
        raise UsageError("--network and --public need the servers' addresses, and each server needs its own --public")
    if servers and servers.network.prefixlen < 24 and not (subnet or servers.tunnelled):
        raise UsageError(
            "these servers may be in different subnets, and a floating address moves only within one. A server in "
            "another building belongs under --standby. If the servers do share one subnet or a cloud's network, "
            f"name it: --network {servers.network}"
        )
    with _as_usage_error("--network"):
        public_addresses = dict(zip(names, map(_parse_address, public), strict=False))
        return servers and replace(servers, public=public_addresses, subnet=subnet and check_network(subnet))
