"""The kinds of words that a person writes into a cluster file: each kind is checked here, for every engine alike.

A checker returns the word as it is used, or raises `WordError`: what it must be, and what to write instead. What is
refused here can be valid nowhere; everything else is quoted where it lands (`model/quoting.py`).
"""

import re
import shlex
from collections.abc import Callable
from ipaddress import AddressValueError, IPv4Address, ip_address, ip_network
from typing import Annotated, Any

from pydantic import AfterValidator, BaseModel, BeforeValidator, ConfigDict, Field, PlainValidator, WithJsonSchema

INTERFACE = "(?=.*[A-Za-z])[A-Za-z0-9_][A-Za-z0-9_.-]{0,14}"
PACKAGE = "[a-z0-9][a-z0-9+.-]*[a-z0-9+.]"
_LABEL = "[A-Za-z0-9]([A-Za-z0-9-]{0,61}[A-Za-z0-9])?"
DOMAIN = rf"(?=.{{1,253}}$){_LABEL}(\.{_LABEL})*"
VARIABLE = "[A-Za-z_][A-Za-z0-9_]*"
# Behind a # stands what a client never sends.
URL_PATH = '/[!"$-~]{0,2000}'
TEXT_MAX_BYTES = 100_000
# What systemd would read as "run it with more rights", "never mind if it fails" and the like.
_PREFIXES = "+!@:-|"
_BUILTINS = {".", "alias", "cd", "eval", "exec", "export", "set", "source", "ulimit", "umask", "unset"}
# By what a file beside the application is run; `env` starts any program there is.
_RUNNERS = {"sh": "sh", "py": "python3", "js": "node", "rb": "ruby", "php": "php", "pl": "perl"}
_SIZE_PREFIXES = "kmgt"


class Section(BaseModel):
    """Base of every mapping that a person writes: keys it does not know are faults."""

    model_config = ConfigDict(extra="forbid", frozen=True)


class WordError(ValueError):
    """A word that cannot be what it is meant to be; ``hint`` says what to write instead."""

    def __init__(self, message: str, hint: str = "") -> None:
        self.hint = hint
        super().__init__(message)


def shown(text: str) -> str:
    """Return a text of the user in quotes, on one line and cut to 60 characters, without a URL's password."""
    text = re.sub(r"(^|//)([^\s/:@]+):(?!//)\S+@", r"\1\2:…@", text)
    return repr(text if len(text) <= 60 else text[:57] + "...")


def seconds(duration: str) -> int:
    """Return a duration as it is written in seconds."""
    unit = duration.lstrip("0123456789")
    return int(duration.removesuffix(unit)) * {"s": 1, "min": 60, "h": 3600}[unit]


def matching(pattern: str, words: str, hint: str = "") -> AfterValidator:
    """Return the validator of texts that have the form of a pattern."""

    def check(value: str) -> str:
        if not re.fullmatch(pattern, value):
            raise WordError(f"must be {words}, not {shown(value)}", hint)
        return value

    return AfterValidator(check)


def address(value: Any) -> str:
    """Return an IPv4 address that a server can have."""
    text = value if isinstance(value, str) else ""
    try:
        found = IPv4Address(text)
    except AddressValueError:
        given = f", not {shown(text)}" if text else ""
        raise WordError(f"must be an IPv4 address such as 10.0.0.11{given}", _address(value)) from None
    if found.is_loopback or found.is_multicast or found.is_unspecified or found.is_reserved:
        raise WordError(f"must be the address of a server; {found} is reserved")
    return text


def _address(value: Any) -> str:
    """Return the address that was probably meant, as a hint."""
    if not isinstance(value, str):
        return "leave it out" if value is False else ""
    if value.count(":") > 1:
        return "the cluster's own connections use IPv4"
    numbers = re.fullmatch(r"\s*0*([0-9]+)\.0*([0-9]+)\.0*([0-9]+)\.0*([0-9]+)\s*([/:][0-9]+)?", value)
    if numbers and all(int(each) < 256 for each in numbers.groups()[:4]):
        return f"write {'.'.join(numbers.groups()[:4])}"
    return ""


def network(value: str) -> str:
    """Return an address or a network as a network, written in one way: ``10.0.0.5/32``. Everybody is none."""
    try:
        # Behind a % stands an interface of one host.
        found = ip_network("" if "%" in value else value, strict=False)
    except ValueError:
        message = f"must be an address or a network such as 10.0.0.5 or 10.0.0.0/24, not {shown(value)}"
        raise WordError(message) from None
    if not found.prefixlen:
        raise WordError(f"must be narrower; {found} matches every address")
    if "/" in value and ip_address(value.partition("/")[0]) != found.network_address:
        raise WordError(f"must be a network, and {shown(value)} is an address in one", f"write {found}")
    return str(found)


def interface(value: str) -> str:
    """Return the name of a network interface, as Linux allows and people use it."""
    if re.fullmatch(INTERFACE, value):
        return value
    name = re.split("[:@]", value)[0]
    hint = f"write {name}" if re.fullmatch(INTERFACE, name) and name != value else "ip link shows their names"
    raise WordError(
        f"must be the name of an interface such as eth0 (at most 15 characters), not {shown(value)}", hint
    )


def package(value: str) -> str:
    """Return the name of a Debian package. A sign at its end would tell apt to remove it."""
    if re.fullmatch(PACKAGE, value):
        return value
    name = re.sub("[=:].*", "", value.strip().lower()).rstrip("-!,;")
    if re.search("[ ,]", name):
        hint = "a name has no spaces or commas; apt search finds it, and several go into packages: [one, two]"
    elif "/" in value or not re.fullmatch(PACKAGE, name):
        hint = "lower-case letters, digits, + - and . only"
    else:
        hint = "Python's packages go into requirements.txt" if "==" in value else f"write {name}"
    raise WordError(f"must be the name of a Debian package, not {shown(value)}", hint)


def domain(value: str) -> str:
    """Return a DNS name that clients use, or ``_`` for any."""
    if value == "_" or re.fullmatch(DOMAIN, value):
        return value
    raise WordError(f"must be a DNS name such as shop.example.org, or _ for any, not {shown(value)}", _domain(value))


def site(value: str) -> str:
    """Return a DNS name or wildcard under which visitors find an application, in small letters."""
    if re.fullmatch(rf"(?=.{{1,253}}$)(\*\.(?=.*\.))?{DOMAIN}", value):
        return value.lower()
    if value == "_":
        raise WordError("must be a DNS name that visitors use, not '_'", "leave domains out to answer to any name")
    if "*" in value:
        hint = "a wildcard looks like *.example.org"
    else:
        hint = "write each name as an item of its own" if re.search("[ ,]", value.strip()) else _domain(value)
    raise WordError(f"must be a DNS name such as shop.example.org, not {shown(value)}", hint)


def _domain(value: str) -> str:
    """Return the name that was probably meant, as a hint."""
    bare = re.sub("^[a-z]+://", "", value.strip()).split("/")[0].split(":")[0].rstrip(".")
    if bare.startswith("*."):
        return "write _ : every name is served then"
    if " " in bare or "," in bare:
        return "write _ to serve several names"
    try:
        bare = bare if bare.isascii() else bare.encode("idna").decode()
    except UnicodeError:
        return ""
    return f"write {bare}" if bare != value and re.fullmatch(DOMAIN, bare) else ""


def url_path(value: str) -> str:
    """Return the path of a URL."""
    if re.fullmatch(URL_PATH, value):
        return value
    path = "/" + re.sub("^([a-z]+://[^/]*|[^/]*:[0-9]+)", "", value).lstrip("/")
    hint = f"write {path}" if re.fullmatch(URL_PATH, path) else "write other characters as %XX"
    raise WordError(f"must be a path such as /healthz, not {shown(value)}", hint)


def command(value: str) -> str:
    """Return a command as one line: a program and its words, which no shell will see; "" for none."""
    line = value.strip()
    if not line:
        return ""
    try:
        words = shlex.split(line)
    except ValueError as error:
        raise WordError(f"cannot be split into words: {str(error).lower()}", "quotes come in pairs") from None
    if "\n" in line:
        raise WordError("must be one line, as no shell runs it", "put the lines into a script: sh start.sh")
    _program(words[0] if words else "", " …" if words[1:] else "")
    return line


def _program(word: str, rest: str) -> None:
    """Refuse a first word that systemd would not start, or not as the application's user.

    ``rest`` stands for the arguments in hints: they may hold a password.
    """
    example = "for example: command: python3 -m shop"
    if not re.search("[A-Za-z]", word) or word[0] == "#" or not (word.isascii() or word[0] == "/"):
        raise WordError("must begin with a program", example)
    if word[0] in _PREFIXES:
        hint = example if word.startswith("--") else f"write {word.lstrip(_PREFIXES)}{rest}"
        raise WordError(f"must begin with a program, not with {word[0]!r}", hint)
    if word.endswith("/") or re.fullmatch("/[^/]*/(s?bin|local|local/s?bin)|/(s?bin|etc|opt|usr|var)", word):
        raise WordError(f"must begin with a program; {shown(word)} is a directory", example)
    if "=" in word:
        raise WordError("must begin with a program, not with an assignment", "variables belong in environment")
    if word in _BUILTINS:
        raise WordError(f"must begin with a program; {word!r} is a word of the shell", "write a script: sh start.sh")
    if "/" in word and not word.startswith("/"):
        raise WordError(f"must begin with a program's name or its whole path, not {shown(word)}", _runner(word, rest))


def _runner(program: str, rest: str) -> str:
    """Return how a program beside the application is started."""
    if program.startswith("~"):
        return "the application has no home directory: write the whole path"
    bare = program.removeprefix("./")
    runner = _RUNNERS.get(bare.rpartition(".")[2], "env")
    return f"write {runner} {program if runner == 'env' else bare}{rest}"


def size(example: str, units: tuple[str, ...], none: str = "") -> Callable[[Any], str]:
    """Return a checker of sizes: a whole number above 0 with one of the units; ``none`` stands for no size at all."""

    def check(value: Any) -> str:
        text = str(value)
        if (none and text == none) or re.fullmatch(f"[1-9][0-9]{{0,5}}({'|'.join(units)})", text):
            return text
        found = re.fullmatch(rf"([0-9]{{1,15}}(?:\.[0-9]+)?) *(?:([{_SIZE_PREFIXES}])(?:i?b?))?", text.lower())
        # The value itself is shown only when it is one that could be meant for a size.
        given = f", not {shown(text)}" if found else ""
        # A long number without a unit probably counts bytes.
        unit = found and (found[2] or (example.lstrip("0123456789") if len(text) < 5 else ""))
        same = _same_size(float(found[1]), unit, units) if found and unit else ""
        hint = f"write {same}" if same else f"give a whole number above 0 and one of the units {', '.join(units)}"
        raise WordError(f"must be a size such as {example}{given}", hint)

    return check


def _same_size(number: float, unit: str, units: tuple[str, ...]) -> str:
    """Return a size in the largest of the units that makes it a whole number; "" if none does."""
    for each in reversed(units):
        scaled = number * 1024.0 ** (_SIZE_PREFIXES.index(unit[0]) - _SIZE_PREFIXES.index(each[0]))
        if scaled.is_integer() and 0 < scaled < 10**6:
            return f"{scaled:.0f}{each}"
    return ""


def short(value: str) -> str:
    """Return a text that a program can be given: Linux starts none with a longer one."""
    if len(value.encode(errors="replace")) > TEXT_MAX_BYTES:
        raise WordError(f"must have at most {TEXT_MAX_BYTES} bytes", "put it into a file beside the application")
    return value


def _below(value: str) -> str:
    """Return a directory below another one, written in one way; ``.`` is that one itself, "" is none."""
    parts = [each for each in value.split("/") if each not in ("", ".")]
    is_below = ".." not in parts and re.fullmatch("[A-Za-z0-9._-][A-Za-z0-9._/-]*", value)
    return ("/".join(parts) or ".") if is_below else ""


def sub_folder(value: str) -> str:
    """Return a directory below that of an application."""
    if found := _below(value):
        return found
    inner = _below(re.sub("^/var/lib/app(-[^/]+)?/", "", value))
    hint = f"write {inner}" if inner else "give a relative path of letters, digits and . _ -, without .."
    raise WordError(f"must be a directory below that of the application, such as uploads, not {shown(value)}", hint)


def site_folder(value: str) -> str:
    """Return the directory of a site: one below that of its application, or where a package has it."""
    root = next((each for each in ("/usr/share/", "/var/lib/") if value.startswith(each)), "")
    if found := _below(value.removeprefix(root)):
        return root + found
    hint = "name the folder with index.php: public or . in a source, /usr/share/NAME for a package"
    raise WordError(f"must be the site's document root, not {shown(value)}", hint)


def _port_exists(server: str) -> str:
    if not 1 <= int(server.partition(":")[2] or 1) <= 65535:
        raise WordError(f"must have a port from 1 to 65535, not {shown(server)}")
    return server


def as_text(value: Any) -> Any:
    """Return true and false as the texts that programs expect; anything else as it is."""
    return str(value).lower() if isinstance(value, bool) else value


def size_form(*units: str) -> WithJsonSchema:
    """Return what editors know of a size."""
    return WithJsonSchema({"type": "string", "pattern": f"^(0|[1-9][0-9]{{0,5}}({'|'.join(units)}))$"})


def _form(pattern: str) -> Any:
    return Field(json_schema_extra={"pattern": f"^({pattern})?$"})


Address = Annotated[str, PlainValidator(address), WithJsonSchema({"type": "string", "format": "ipv4"})]
Network = Annotated[str, AfterValidator(network)]
Duration = Annotated[str, matching(r"[1-9][0-9]{0,4}(s|min|h)", "a time such as 30s, 5min or 2h")]
Interface = Annotated[str, AfterValidator(interface), _form(INTERFACE)]
PackageName = Annotated[str, AfterValidator(package), _form(PACKAGE)]
Domain = Annotated[str, AfterValidator(domain), Field(json_schema_extra={"format": "hostname"})]
SiteName = Annotated[str, AfterValidator(site)]
UrlPath = Annotated[str, AfterValidator(url_path), _form(URL_PATH)]
BodySize = Annotated[str, PlainValidator(size("16m", ("k", "m", "g"), none="0")), size_form("k", "m", "g")]
SubFolder = Annotated[str, AfterValidator(sub_folder)]
KeptFolders = Annotated[
    tuple[SubFolder, ...],
    Field(
        description="Directories that it writes to, relative to /var/lib/app (or /var/lib/app-NAME). They are backed "
        "up, and all hosts share them if there is a layer of kind files. `.` backs up all, and is never shared."
    ),
]
LocalFolders = Annotated[
    tuple[SubFolder, ...], Field(description="Those of `files` that are not shared: each host has its own.")
]
Server = Annotated[
    str,
    matching("[A-Za-z0-9][A-Za-z0-9.-]*(:[0-9]{1,5})?", "a name or NAME:PORT, without https://"),
    AfterValidator(_port_exists),
]
SiteFolder = Annotated[str, AfterValidator(site_folder)]
Command = Annotated[str, AfterValidator(short), AfterValidator(command)]
# A whole line for a shell.
ShellCommand = Annotated[str, AfterValidator(short), Field(min_length=1)]
Variable = Annotated[str, matching(VARIABLE, "letters, digits and '_', and begin with no digit")]
Text = Annotated[
    str, BeforeValidator(as_text), AfterValidator(short), WithJsonSchema({"type": ["string", "number", "boolean"]})
]
