"""The types of values in a cluster file, with validators that all engines share.

A validator returns the normalised value, or raises `FieldError` with the requirement and a hint. It rejects only
values that could never work. Special characters are therefore allowed; the code that uses a value quotes it
(`common/quoting.py`).
"""

import re
import shlex
from collections.abc import Callable
from ipaddress import AddressValueError, IPv4Address, ip_address, ip_network
from typing import Annotated, Any

from pydantic import AfterValidator, BaseModel, ConfigDict, Field, PlainValidator, WithJsonSchema

from holdfast.config.shell_lines import is_compound

# Regular expressions for names.
INTERFACE = "(?=.*[A-Za-z])[A-Za-z0-9_][A-Za-z0-9_.-]{0,14}"
PACKAGE = "[a-z0-9][a-z0-9+.-]*[a-z0-9+.]"
_DNS_LABEL = "[A-Za-z0-9]([A-Za-z0-9-]{0,61}[A-Za-z0-9])?"
DOMAIN = rf"(?=.{{1,253}}$){_DNS_LABEL}(\.{_DNS_LABEL})*"
VARIABLE = "[A-Za-z_][A-Za-z0-9_]*"
# Some images read variables with dots, such as discovery.type.
IMAGE_VARIABLE = "[A-Za-z_][A-Za-z0-9_.]*"
# Printable ASCII characters except #, because clients never send a fragment.
URL_PATH = '/[!"$-~]{0,2000}'
TEXT_MAX_BYTES = 100_000
# Command prefixes that systemd interprets, for example as "run with more privileges" or "ignore failure".
_SYSTEMD_PREFIXES = "+!@:-|"
_SIZE_PREFIXES = "kmgt"


class Section(BaseModel):
    """Base of every mapping in the cluster file. Unknown keys are errors."""

    # Pydantic builds each model's validator on first use, because most engines do not occur in a given cluster file.
    model_config = ConfigDict(extra="forbid", frozen=True, defer_build=True)


class FieldError(ValueError):
    """An invalid value in the cluster file. ``hint`` says what to write instead."""

    def __init__(self, message: str, hint: str = "") -> None:
        self.hint = hint
        super().__init__(message)


def quote_input(text: str) -> str:
    """Return user input for a message: quoted, on one line, cut to 60 characters, without a URL's password."""
    text = re.sub(r"(^|//)([^\s/:@]+):(?!//)\S+@", r"\1\2:…@", text)
    return repr(text if len(text) <= 60 else text[:57] + "...")


def duration_seconds(duration: str) -> int:
    """Convert a duration such as ``5min`` to seconds."""
    unit = duration.lstrip("0123456789")
    return int(duration.removesuffix(unit)) * {"s": 1, "min": 60, "h": 3600}[unit]


def matching(pattern: str, description: str, hint: str = "") -> AfterValidator:
    """Return a validator that requires a full match of ``pattern``. ``description`` completes "must be …"."""

    def check(value: str) -> str:
        if not re.fullmatch(pattern, value):
            raise FieldError(f"must be {description}, not {quote_input(value)}", hint)
        return value

    return AfterValidator(check)


def check_address(value: Any) -> str:
    """Validate an IPv4 address that a server can have."""
    text = value if isinstance(value, str) else ""
    try:
        parsed = IPv4Address(text)
    except AddressValueError:
        suffix = f", not {quote_input(text)}" if text else ""
        raise FieldError(f"must be an IPv4 address such as 10.0.0.11{suffix}", _address_hint(value)) from None
    if parsed.is_loopback or parsed.is_multicast or parsed.is_unspecified or parsed.is_reserved:
        raise FieldError(f"must be the address of a server; {parsed} is reserved")
    return text


def _address_hint(value: Any) -> str:
    """Return the address that was probably meant, as a hint."""
    if not isinstance(value, str):
        return "leave it out" if value is False else ""
    if value.count(":") > 1:
        return "the cluster's own connections use IPv4"
    match = re.fullmatch(r"\s*0*([0-9]+)\.0*([0-9]+)\.0*([0-9]+)\.0*([0-9]+)\s*([/:][0-9]+)?", value)
    if match and all(int(octet) < 256 for octet in match.groups()[:4]):
        return f"write {'.'.join(match.groups()[:4])}"
    return ""


def check_network(value: str) -> str:
    """Validate an address or network, and return it in CIDR form: ``10.0.0.5/32``. A /0 is rejected."""
    try:
        # A zone ID (%eth0) names an interface of one host only.
        parsed = ip_network("" if "%" in value else value, strict=False)
    except ValueError:
        message = f"must be an address or a network such as 10.0.0.5 or 10.0.0.0/24, not {quote_input(value)}"
        raise FieldError(message) from None
    if not parsed.prefixlen:
        raise FieldError(f"must be narrower; {parsed} matches every address")
    if "/" in value and ip_address(value.partition("/")[0]) != parsed.network_address:
        raise FieldError(f"must be a network, but {quote_input(value)} has host bits set", f"write {parsed}")
    return str(parsed)


def check_interface(value: str) -> str:
    """Validate the name of a network interface. Unusual characters are rejected even if Linux allows them."""
    if re.fullmatch(INTERFACE, value):
        return value
    name = re.split("[:@]", value)[0]
    hint = f"write {name}" if re.fullmatch(INTERFACE, name) and name != value else "list them with `ip link`"
    raise FieldError(
        f"must be the name of an interface such as eth0 (at most 15 characters), not {quote_input(value)}", hint
    )


def check_package(value: str) -> str:
    """Validate the name of a Debian package. A trailing minus sign would make apt remove the package."""
    if re.fullmatch(PACKAGE, value):
        return value
    name = re.sub("[=:].*", "", value.strip().lower()).rstrip("-!,;")
    if re.search("[ ,]", name):
        hint = "a name has no spaces or commas; find it with `apt search`, and list several as `packages: [one, two]`"
    elif "/" in value or not re.fullmatch(PACKAGE, name):
        hint = "use only lower-case letters, digits and the characters + - ."
    else:
        hint = "Python's packages go into requirements.txt" if "==" in value else f"write {name}"
    raise FieldError(f"must be the name of a Debian package, not {quote_input(value)}", hint)


def check_domain(value: str) -> str:
    """Validate a DNS name that clients use, or ``_`` for any name."""
    if value == "_" or re.fullmatch(DOMAIN, value):
        return value
    raise FieldError(
        f"must be a DNS name such as shop.example.org, or _ for any, not {quote_input(value)}", _domain_hint(value)
    )


def check_app_domain(value: str) -> str:
    """Validate an application's DNS name or wildcard, and return it in lower case."""
    if re.fullmatch(rf"(?=.{{1,253}}$)(\*\.(?=.*\.))?{DOMAIN}", value):
        return value.lower()
    if value == "_":
        raise FieldError("must be a DNS name that visitors use, not '_'", "leave `domains` out to answer to any name")
    if "*" in value:
        hint = "a wildcard looks like *.example.org"
    else:
        hint = "write each name as an item of its own" if re.search("[ ,]", value.strip()) else _domain_hint(value)
    raise FieldError(f"must be a DNS name such as shop.example.org, not {quote_input(value)}", hint)


def _domain_hint(value: str) -> str:
    """Return the name that was probably meant, as a hint."""
    name = re.sub("^[a-z]+://", "", value.strip()).split("/")[0].split(":")[0].rstrip(".")
    if name.startswith("*."):
        return "wildcards are not supported here; write _ to accept any name"
    if " " in name or "," in name:
        return "only one name is allowed; write _ to accept any name"
    try:
        name = name if name.isascii() else name.encode("idna").decode()
    except UnicodeError:
        return ""
    return f"write {name}" if name != value and re.fullmatch(DOMAIN, name) else ""


def check_url_path(value: str) -> str:
    """Validate the path of a URL."""
    if re.fullmatch(URL_PATH, value):
        return value
    path = "/" + re.sub("^([a-z]+://[^/]*|[^/]*:[0-9]+)", "", value).lstrip("/")
    hint = f"write {path}" if re.fullmatch(URL_PATH, path) else "percent-encode special characters"
    raise FieldError(f"must be a path such as /healthz, not {quote_input(value)}", hint)


def check_command(value: str) -> str:
    """Validate a one-line command: a program and its arguments, or a line for a shell; "" for none."""
    line = value.strip()
    if not line:
        return ""
    try:
        argv = shlex.split(line)
    except ValueError as error:
        raise FieldError(f"cannot be split into words: {str(error).lower()}", "close every quote") from None
    if "\n" in line:
        raise FieldError("must be one line", "put the lines into a script: sh start.sh")
    if line[0] in f"#{_SYSTEMD_PREFIXES}" or not is_compound(line):
        _check_program(argv[0] if argv else "", arguments_placeholder=" …" if len(argv) > 1 else "")
    return line


def _check_program(program: str, arguments_placeholder: str) -> None:
    """Reject a program that systemd would not start, or would not start as the application's user.

    Hints show ``arguments_placeholder`` instead of the real arguments, which may contain a password.
    """
    example = "for example, write `command: python3 -m shop`"
    if not re.search("[A-Za-z]", program) or program[0] == "#" or not (program.isascii() or program[0] == "/"):
        raise FieldError("must begin with a program", example)
    if program[0] in _SYSTEMD_PREFIXES:
        bare_program = program.lstrip(_SYSTEMD_PREFIXES)
        hint = example if program.startswith("--") else f"write {bare_program}{arguments_placeholder}"
        raise FieldError(f"must begin with a program, not with {program[0]!r}", hint)
    if program.endswith("/") or re.fullmatch("/[^/]*/(s?bin|local|local/s?bin)|/(s?bin|etc|opt|usr|var)", program):
        raise FieldError(f"must begin with a program; {quote_input(program)} is a directory", example)


def size_validator(example: str, units: tuple[str, ...], special_value: str = "") -> Callable[[Any], str]:
    """Return a validator of sizes: a positive integer with one of ``units``, or else the text ``special_value``."""

    def check(value: Any) -> str:
        text = str(value)
        if (special_value and text == special_value) or re.fullmatch(f"[1-9][0-9]{{0,5}}({'|'.join(units)})", text):
            return text
        match = re.fullmatch(rf"([0-9]{{1,15}}(?:\.[0-9]+)?) *(?:([{_SIZE_PREFIXES}])(?:i?b?))?", text.lower())
        # The message repeats the value only if it looks like a size.
        suffix = f", not {quote_input(text)}" if match else ""
        equivalent = ""
        if match:
            # For the hint, a short number without a unit is assumed to have the unit of the example. A long number
            # probably counts bytes, so no unit is assumed for it.
            assumed_unit = example.lstrip("0123456789") if len(text) < 5 else ""
            if unit := match[2] or assumed_unit:
                equivalent = _convert_size(float(match[1]), unit, units)
        general_hint = f"give a whole number above 0 and one of the units {', '.join(units)}"
        hint = f"write {equivalent}" if equivalent else general_hint
        raise FieldError(f"must be a size such as {example}{suffix}", hint)

    return check


def _convert_size(number: float, unit: str, units: tuple[str, ...]) -> str:
    """Return a size in the largest of the units that makes it a whole number; "" if none does."""
    for candidate in reversed(units):
        scaled = number * 1024.0 ** (_SIZE_PREFIXES.index(unit[0]) - _SIZE_PREFIXES.index(candidate[0]))
        if scaled.is_integer() and 0 < scaled < 10**6:
            return f"{scaled:.0f}{candidate}"
    return ""


def check_length(value: str) -> str:
    """Reject a text that is too long for Linux to pass to a program."""
    if len(value.encode(errors="replace")) > TEXT_MAX_BYTES:
        raise FieldError(f"must have at most {TEXT_MAX_BYTES} bytes", "put it into a file beside the application")
    return value


def _normalize_relative_path(value: str) -> str:
    """Normalise a relative path that stays inside its base directory; return "." for the base, "" if invalid."""
    parts = [segment for segment in value.split("/") if segment not in ("", ".")]
    is_inside = ".." not in parts and re.fullmatch("[A-Za-z0-9._-][A-Za-z0-9._/-]*", value)
    return ("/".join(parts) or ".") if is_inside else ""


def check_sub_folder(value: str) -> str:
    """Validate and normalise a subdirectory of an application's directory."""
    if folder := _normalize_relative_path(value):
        return folder
    relative = _normalize_relative_path(re.sub("^/var/lib/app(-[^/]+)?/", "", value))
    hint = f"write {relative}" if relative else "give a relative path of letters, digits and . _ -, without `..`"
    raise FieldError(
        f"must be a subdirectory of the application's directory, such as uploads, not {quote_input(value)}", hint
    )


def check_document_root(value: str) -> str:
    """Validate a document root: a path inside the application's directory, or a folder that a package installs."""
    package_prefix = next((prefix for prefix in ("/usr/share/", "/var/lib/") if value.startswith(prefix)), "")
    if folder := _normalize_relative_path(value.removeprefix(package_prefix)):
        return package_prefix + folder
    hint = (
        "name the folder that contains index.php: a path relative to `source`, such as `public` or `.`, "
        "or /usr/share/NAME for a package"
    )
    raise FieldError(f"must be the site's document root, not {quote_input(value)}", hint)


def _check_port(server: str) -> str:
    _, _, port = server.partition(":")
    if port and not 1 <= int(port) <= 65535:
        raise FieldError(f"must have a port from 1 to 65535, not {quote_input(server)}")
    return server


def size_schema(*units: str) -> WithJsonSchema:
    """Return the JSON Schema of a size, for editors."""
    return WithJsonSchema({"type": "string", "pattern": f"^(0|[1-9][0-9]{{0,5}}({'|'.join(units)}))$"})


def _pattern_schema(pattern: str) -> Any:
    return Field(json_schema_extra={"pattern": f"^({pattern})?$"})


Address = Annotated[str, PlainValidator(check_address), WithJsonSchema({"type": "string", "format": "ipv4"})]
Network = Annotated[str, AfterValidator(check_network)]
DURATION = r"[1-9][0-9]{0,4}(s|min|h)"
Duration = Annotated[str, matching(DURATION, "a time such as 30s, 5min or 2h")]
Interface = Annotated[str, AfterValidator(check_interface), _pattern_schema(INTERFACE)]
PackageName = Annotated[str, AfterValidator(check_package), _pattern_schema(PACKAGE)]
Domain = Annotated[str, AfterValidator(check_domain), Field(json_schema_extra={"format": "hostname"})]
AppDomain = Annotated[str, AfterValidator(check_app_domain)]
UrlPath = Annotated[str, AfterValidator(check_url_path), _pattern_schema(URL_PATH)]
BodySize = Annotated[
    str, PlainValidator(size_validator("16m", ("k", "m", "g"), special_value="0")), size_schema("k", "m", "g")
]
SubFolder = Annotated[str, AfterValidator(check_sub_folder)]
DataFolders = Annotated[
    tuple[SubFolder, ...],
    Field(
        description="Directories that the application writes to, relative to /var/lib/app (or /var/lib/app-NAME). "
        "They are backed up, and all hosts share them if there is a layer with `kind: files`. The entry `.` stands "
        "for the whole directory, which is backed up but never shared."
    ),
]
LocalFolders = Annotated[
    tuple[SubFolder, ...], Field(description="The directories in `files` that are not shared: each host has its own.")
]
# An absolute path in a container. Its length is limited because the path becomes part of a file name on the host.
ImagePath = Annotated[
    str,
    matching(
        r"(?=.{2,160}$)(/(?!\.{1,2}(/|$))[A-Za-z0-9_.-]+)+",
        "an absolute path of letters, digits and . _ -, without a / at its end",
    ),
]
Server = Annotated[
    str,
    matching("[A-Za-z0-9][A-Za-z0-9.-]*(:[0-9]{1,5})?", "a name or NAME:PORT, without https://"),
    AfterValidator(_check_port),
]
DocumentRoot = Annotated[str, AfterValidator(check_document_root)]
Command = Annotated[str, AfterValidator(check_length), AfterValidator(check_command)]
# A complete shell command line.
ShellCommand = Annotated[str, AfterValidator(check_length), Field(min_length=1)]
Variable = Annotated[str, matching(VARIABLE, "letters, digits and '_', not beginning with a digit")]
ImageVariable = Annotated[
    str, matching(IMAGE_VARIABLE, "letters, digits, '_' and '.', beginning with a letter or '_'")
]
Text = Annotated[str, AfterValidator(check_length), WithJsonSchema({"type": ["string", "number", "boolean"]})]
