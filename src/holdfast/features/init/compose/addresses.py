"""Find the environment variables that point to other Compose services, and replace them with @@NAME@@ references.

A *store* is a database or a cache. The *parts* of its login are PORT, USER, PASSWORD and NAME (of the database).
"""

import re
from collections.abc import Iterator, Mapping, Sequence
from functools import lru_cache
from itertools import product

from holdfast.features.init.compose.report import Report
from holdfast.features.init.compose.services import MAX_SERVICES, Service
from holdfast.features.init.compose.stores import DRIVER, HOST_WORDS, LOGIN_PARTS, Store

_ADDRESS_NAME = re.compile(rf"(?i)({HOST_WORDS})$")
_HOST_KEYS = "host|server|data source"


@lru_cache(maxsize=MAX_SERVICES)
def _address_pattern(target: Service) -> re.Pattern[str]:
    """Return the pattern of a service's address in a URL, a connection string, a list or by itself."""
    return re.compile(
        rf"(?:(?P<scheme>[a-z][\w+:]{{,40}}://)(?P<login>[^\s/]*@)?|(?P<key>(?i:{_HOST_KEYS})=)|(?<![^\s,(=\"']))"
        rf"(?P<host>{target.host_pattern})(?::(?P<port>\d+))?(?=$|[\s/?,;)\"'])"
    )


def find_addresses(variable: str, text: str, target: Service) -> Iterator[re.Match[str]]:
    """Yield the addresses of ``target`` in a text.

    A bare service name counts as an address only if the variable's name suggests one. For example, DB_HOST=postgres
    holds an address, but DB_TYPE=postgres does not.
    """
    for match in _address_pattern(target).finditer(text):
        is_bare_host = match[0] == text and _ADDRESS_NAME.search(variable)
        if match["scheme"] or match["key"] or match["port"] or is_bare_host:
            yield match


def addresses_in(environment: Mapping[str, str], target: Service) -> dict[str, re.Match[str]]:
    """Map each variable that points to ``target`` to the first address in its value."""
    matches = {
        name: next(find_addresses(name, text, target), None)
        for name, text in environment.items()
        if target.may_be_named_in(text)
    }
    return {name: match for name, match in matches.items() if match}


def service_reference(layer: str, part: str) -> str:
    """Return the reference to the HOST or the PORT of an internal service."""
    return f"@@{layer.upper().replace('-', '_')}_{part}@@"


def point_to_service(
    service: Service, environment: Mapping[str, str], target: Service, layer: str, report: Report
) -> dict[str, str]:
    """Return the variables that must change so that ``service`` reaches the internal service ``layer``."""
    host, port = service_reference(layer, "HOST"), service_reference(layer, "PORT")
    changes: dict[str, str] = {}
    for name in addresses_in(environment, target):
        text = environment[name]
        # Replace from the end, so that the earlier positions stay valid.
        for match in reversed(list(find_addresses(name, text, target))):
            address = f"{host}:{port}" if match["scheme"] or match["port"] else host
            text = text[: match.start("host")] + address + text[match.end() :]
        changes[name] = text
        if text == host:
            changes |= _companion_variables(service, environment, name, {"PORT": port}, ["PORT"], report)
    return changes


def point_to_domain(environment: Mapping[str, str], target: Service, domain: str) -> dict[str, str]:
    """Return the variables that must change so that their URLs lead to a public application, through the edge."""
    host_ports = "|".join(target.ports.values()) or "none"
    pattern = rf"https?://({target.host_pattern}(:\d+)?|(localhost|127\.0\.0\.1):({host_ports}))(?![\w.:-])"
    values = {
        name: re.sub(pattern, f"https://{domain}", text)
        for name, text in environment.items()
        if target.may_be_named_in(text) or any(f":{port}" in text for port in target.ports.values())
    }
    return {name: text for name, text in values.items() if text != environment[name]}


def point_to_store(service: Service, environment: Mapping[str, str], store: Store, report: Report) -> dict[str, str]:
    """Return the variables that must change so that ``service`` logs in to the layer that replaces a store."""
    references = {part: store.reference(part) for part in store.parts}
    changes: dict[str, str] = {}
    for (name, text), part in product(environment.items(), store.parts):
        # This matches a name such as DB_USER or POSTGRES_PASSWORD_FILE.
        name_pattern = f"(?i).*({store.engine.variable_words}).{{,200}}?({LOGIN_PARTS[part]})(_FILE)?"
        # A value such as "postgres" may select a driver, and not name the database.
        is_driver = part == "NAME" and DRIVER.fullmatch(text)
        if re.fullmatch(name_pattern, name) and store.has_value(part, text) and not is_driver:
            changes.setdefault(name, references[part])
    for name, match in addresses_in(environment, store.service).items():
        is_host_name = match.string == match["host"]
        changes[name] = store.reference("HOST") if is_host_name else _rewrite_connection_string(match, store)
        missing_parts = [part for part in store.parts if references[part] not in changes.values()]
        # No port variable is needed, because the engine's default port works in a container. The exception is an
        # address in HOST: the program would read its port from PORT, which Holdfast sets for another purpose.
        missing_parts = [part for part in missing_parts if part != "PORT" or name == "HOST"]
        # A URL or a connection string holds its own login.
        is_bare_address = match[0] == match.string and not match["scheme"]
        needed_parts = missing_parts if is_bare_address else []
        changes |= _companion_variables(service, environment, name, references, needed_parts, report)
    return changes


def _companion_variables(
    service: Service,
    environment: Mapping[str, str],
    address_name: str,
    references: Mapping[str, str],
    needed_parts: Sequence[str],
    report: Report,
) -> dict[str, str]:
    """Return the variables that accompany an address: DB_PORT and DB_USER go with DB_HOST.

    If one of ``needed_parts`` has no variable, a variable is added with a guessed name, and the guess is reported.
    """
    prefix = _ADDRESS_NAME.sub("", address_name)
    if prefix == address_name:
        prefix += "_"
    changes: dict[str, str] = {}
    for part, reference in references.items():
        pattern = re.compile(f"(?i){re.escape(prefix)}(HOST_|URL_|DB_?)?({LOGIN_PARTS[part]})(_FILE)?")
        names = list(filter(pattern.fullmatch, environment))
        if not names and part in needed_parts:
            # A program that reads DBHOST usually reads DBPASS, and not DBPASSWORD.
            word = "PASS" if part == "PASSWORD" and prefix.upper().endswith("DB") else part
            names = [prefix + (word.lower() if address_name.islower() else word)]
            reason = f"added to override the default {part.lower()}, but its name is a guess: check the image's docs"
            report.add(f"{service.name}.environment.{names[0]}", reason, is_obstacle=True)
        changes |= dict.fromkeys(names, reference)
    return changes


def _rewrite_connection_string(match: re.Match[str], store: Store) -> str:
    """Rewrite a URL, a JDBC URL, a Go DSN (user:password@tcp(host)/name) or a list of key=value pairs."""
    host, port, user, password = map(store.reference, ("HOST", "PORT", "USER", "PASSWORD"))
    user = user if "USER" in store.parts else ""
    before, after = match.string[: match.start()], match.string[match.end() :]
    if match["key"]:
        separator = ";" if ";" in match.string else " "
        has_port = re.search(r"(?i)\bport=", match.string)
        address = match["key"] + host + ("" if has_port else f"{separator}port={port}")
    elif match["scheme"]:
        # JDBC refuses a login before the host name. It takes the login from parameters or other variables.
        has_login = match["login"] or not match["scheme"].startswith("jdbc:")
        login = f"{user}:{password}@" if has_login else ""
        address = f"{match['scheme']}{login}{host}:{port}"
    else:
        address = f"{host}:{port}"
        before = re.sub(r"[^\s/]{,500}@tcp\($", f"{user}:{password}@tcp(", before)
    if "NAME" in store.parts:
        # The path after the address is the name of the database.
        after = re.sub(r"^(\)?)/[^\s?;]*", rf"\1/{store.reference('NAME')}", after)
    # Replace the values in pairs such as password=… on both sides of the address.
    for part in store.parts:
        pair = re.compile(rf"(?i)((?:^|[\s;?&,])(?:{LOGIN_PARTS[part]})=)[^\s;&,]*")
        before, after = (pair.sub(rf"\1{store.reference(part)}", text) for text in (before, after))
    return before + address + after
