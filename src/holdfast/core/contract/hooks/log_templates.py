"""Reduce log lines to templates: messages without their values, so that lines of one kind can be counted together.

The method is a simplified form of the Drain algorithm: mask the values, then group the lines by their first words.

The code runs on the servers, so that log text, which may hold personal data, need not leave them. It cannot use
Drain3, the usual library, because Debian has no package of it. Drain3's last release (0.9.11, from 2022) also pins
old versions of jsonpickle and cachetools.
"""

import ipaddress
import json
import re
from collections.abc import Collection, Iterable
from contextlib import suppress
from dataclasses import dataclass, field
from enum import IntEnum

from holdfast.core.contract.hooks.logs import SENSITIVE_PATH

MAX_MESSAGE_LENGTH = 220
_MAX_INPUT_LENGTH = 1000
# Messages are grouped by this many of their first words.
_KEY_WORD_COUNT = 12
_SYSLOG_ERROR_LEVEL = 3

ERROR_WORDS = re.compile(
    r"error|exception|fail|cannot|can't|could not|couldn't|unable|denied|corrupt|invalid|refuse|no space|no such|"
    r"not permitted|not found|wrong|damaged|in use|mismatch|expired|unknown|unexpected|missing|read-only|bad |"
    r"crc|checksum|truncated|short read|no module",
    re.IGNORECASE,
)
FATAL_WORDS = re.compile(r"\b(fatal|panic|emerg|alert|crit|critical)\b", re.IGNORECASE)
_WARNING_WORDS = re.compile(
    r"warn|timed? ?out|too (many|long|large)|exceed|exhaust|kill|\boom\b|out of|deadlock|abort|reached|reject|"
    r"unreachable|unavailable|given up|giving up|still waiting|defer|segfault|signal|overflow|\bis down\b|\blost\b|"
    r"would fill|is full",
    re.IGNORECASE,
)
# The frames of a stack trace in Ruby, Node, Java, Python or PHP. A frame explains no failure, although the name of
# its file or function may contain a word such as "error".
STACK_FRAME = re.compile(r"""^\s*(from \S+:\d+|at \S.*:\d+\)?$|File ".*", line \d+|#\d+ )|:\d+:in [`'][^']*'$""")
# Lines that only accompany a message: source code, and the headings of a traceback.
_NO_MESSAGE = re.compile(
    r"^\s|^\W*$|^Traceback \(|^During handling of|^The above exception|^Stack trace:|Exception in (ASGI|thread)"
)
# A line of an access log. It shows that a request failed, but not why.
_ACCESS_LINE = re.compile(
    r"""\b(?:GET|HEAD|POST|PUT|PATCH|DELETE|OPTIONS) /\S*(?: HTTP/[\d.]+)?"? \d{3}\b|^request failed with \d{3} """
)
_TERMINAL_ESCAPE = re.compile(r"\x1b(?:\[[0-?]*[ -/]*[@-~]|\][^\x07\x1b]*)|[\x00-\x08\x0b-\x1f\x7f-\x9f]")
# Prefixes to remove: times, process IDs, USER@DATABASE, and a web server's introduction to an application's message.
_PREFIX = re.compile(
    r"^(?:\[?\d[\w/-]{7,10}[T ]+[\d:.,]+(?:Z| ?[+-]\d\d:?\d\d| UTC)?\]?\s*|\[\d+\]:?\s*|\d+ (?=\[)|"
    r"\d+:[A-Z] \d\d \w{3} [\d :.]+ [#*.-] |"
    r"[\w\[\]]+@[\w\[\]]+ (?:[\d.]+ |\[local\] )?(?=[A-Z]+:)|AH\d+: Got error '|(?:NOTICE: )?PHP message: )+"
)
# Other text to remove: stack traces, database details that quote data, the client's address, and release folders.
_CLUTTER = re.compile(
    r"(?:^|\\n|\s)(?:Stack trace:|(?:DETAIL|STATEMENT|CONTEXT|HINT|QUERY|SQL|LINE \d+):(?: |$)).*|'?, client \S+$|"
    r"/opt/holdfast/[\w-]+/releases/\w+/"
)
_QUOTED = re.compile(r"""(?<!\w)(['"`])(.*?)(?:\1(?!\w)|$)""")
# After these words, quoted text is the name of something in the code or the schema, and not data.
_BEFORE_NAME = re.compile(
    r"\b(?:table|column|relation|key|constraint|index|sequence|function|method|module|named|attribute|database|schema|"
    r"file|directory|class|variable|parameter|role|command|type|extension|host|host name|KeyError:|required|backend|"
    r"changed to|(?:access denied|authentication failed) for user) $",
    re.IGNORECASE,
)
# The login of a URL. A password may contain any character, even a slash or an @.
_URL_LOGIN = re.compile(r"(?<=://)(?:[^/\s:]*:\S*|[^/\s]+)@")
# A URL's host, if there is one, and a path without the line number or the punctuation that follows it.
_PATH = re.compile(r"""(//[^/\s]*)?(/[^\s'"`]*?)(?=(?::\d+){0,2}[:,.;)\]]{0,3}(?:[\s'"`]|$))""")
# Servers shorten their messages. A secret that was cut off is recognized by this many of its first characters.
_SECRET_HEAD_LENGTH = 12
# Patterns of sensitive text, each with its replacement.
_SENSITIVE = (
    # The query string of a URL.
    (re.compile(r"(?<=[\w/]\?)[^\s'\"]+"), "*"),
    # Mail addresses.
    (re.compile(r"[\w.+%-]{1,64}@[\w-]{1,63}\.[\w.-]{0,99}[a-z]{2}\b(?<!\.service)"), "*@*"),
    # Values that follow a name such as "password" or "user". MariaDB's "(using password: YES)" has none.
    (
        re.compile(
            r"(?i)((?:passw|pwd|secret|token|api.?key|authorization|cookie)\w{0,20}['\"]?\s?[:=])"
            r"(?! (?:YES|NO)\)).*"
        ),
        r"\1*",
    ),
    (re.compile(r"(?i)((?:key|auth|session|user|name|mail)\w{0,20}=|bearer )\S+"), r"\1*"),
    # API keys such as sk_live_….
    (re.compile(r"\b[a-z]{2,4}_(?:live|test)_\w+"), "*"),
    # The value in PostgreSQL's "Key (column)=(value)".
    (re.compile(r"(?<=\)=\()[^)]*"), "*"),
    # Random tokens.
    (re.compile(r"(?<![\w+=])(?=[\w+=-]{0,30}\d[\w+=-]{0,30}\d)[A-Za-z0-9+=-]{16,}"), "*"),
    # Long numbers, such as phone and card numbers.
    (re.compile(r"\b\d(?:[ -]?\d){6,}\b(?! bytes)"), "*"),
    # Public IPv6 addresses.
    (re.compile(r"\b[23][0-9a-f]{3}(?:::?[0-9a-f]{1,4}){2,7}\b"), "*"),
)
# An IPv4 address that is probably a visitor's. An address followed by a port below 10000 is usually a server's.
_BARE_ADDRESS = re.compile(r"\b\d{1,3}(?:\.\d{1,3}){3}\b(?!:\d{1,4}\b| port)")
# A word with one of these characters is a value, such as a number or a path.
_VARIABLE_CHARACTER = re.compile(r"[\d/*]")


class Severity(IntEnum):
    """How much a message looks like a failure."""

    PLAIN = 0
    WARNING = 1
    ERROR = 2


@dataclass(slots=True)
class Template:
    """A group of similar lines from one unit or file.

    ``message`` is the newest line, with its values masked. ``times_s`` has the Unix time of each line.
    """

    source: str
    message: str
    severity: Severity
    times_s: list[float] = field(default_factory=list)


def group_lines(lines: Iterable[tuple[float, str, int, str]]) -> list[Template]:
    """Group lines by their template. Each line is given as its time, its source, its syslog level and its text."""
    templates: dict[tuple[str, str], Template] = {}
    for time_s, source, level, text in sorted(lines, reverse=True):
        if message := extract_message(text):
            words = _QUOTED.sub(_mask_quoted, message).split()[:_KEY_WORD_COUNT]
            key = source, " ".join("*" if _VARIABLE_CHARACTER.search(word) else word for word in words)
            if key not in templates:
                templates[key] = Template(source, mask_values(message), _judge_severity(message, level))
            templates[key].times_s.append(time_s)
    return list(templates.values())


def extract_message(text: str) -> str:
    """Return the message of a log entry on one line; "" if it has none. For a traceback, return the exception."""
    if text.startswith("{"):
        with suppress(ValueError, AttributeError, RecursionError):
            fields = json.loads(text)
            names = ("level", "msg", "message", "@m", "event", "error", "err", "exception")
            text = ": ".join(str(fields[name]) for name in names if fields.get(name))
    is_traceback = "Traceback (most recent call last)" in text
    lines = text.rstrip().split("\n")
    # A traceback ends with its exception. Any other entry has its message on the first line.
    candidate_lines = reversed(lines[-20:]) if is_traceback else lines[:1]
    for line in candidate_lines:
        message = _PREFIX.sub("", _TERMINAL_ESCAPE.sub("", line[:_MAX_INPUT_LENGTH]))
        request = _ACCESS_LINE.search(message)
        is_access_line = request and not ERROR_WORDS.search(message[: request.start()])
        if not (is_access_line or _NO_MESSAGE.search(message) or STACK_FRAME.search(message)):
            return _CLUTTER.sub("", message)
    return ""


def mask_values(message: str) -> str:
    """Return a message with * in place of quoted data, secrets, long numbers, mail addresses and visitors' IPs.

    Error codes and the names of tables, files and the like are kept. A person's name is kept too unless it is quoted,
    because it cannot be recognized.
    """
    masked = _BARE_ADDRESS.sub(_mask_public_address, _QUOTED.sub(_mask_quoted, mask_urls(message)))
    for pattern, replacement in _SENSITIVE:
        masked = pattern.sub(replacement, masked)
    return " ".join(masked.split())[:MAX_MESSAGE_LENGTH]


def mask_urls(text: str) -> str:
    """Return a text without the logins of URLs. Paths end before their first token, as in the access log."""
    return _PATH.sub(_mask_path, _URL_LOGIN.sub("*", text))


def mask_secrets(text: str, secrets: Collection[str]) -> str:
    """Return a text with * in place of each of the ``secrets``, and of the logins of URLs."""
    text = _URL_LOGIN.sub("*", text)
    for secret in sorted(secrets, key=len, reverse=True):
        text = text.replace(secret, "*")
    # A secret of several lines, such as a key, is logged line by line.
    for line in (line.strip() for secret in secrets for line in secret.splitlines()):
        if len(line) >= _SECRET_HEAD_LENGTH and (head := line[:_SECRET_HEAD_LENGTH]) in text:
            text = re.sub(rf"{re.escape(line)}|{re.escape(head)}\S*", "*", text)
    return text


def _mask_path(match: re.Match[str]) -> str:
    before_token = re.match(SENSITIVE_PATH, match[2])
    return f"{match[1] or ''}{before_token[1]}*" if before_token else match[0]


def _mask_quoted(match: re.Match[str]) -> str:
    quote, text = match.groups()
    follows_keyword = _BEFORE_NAME.search(match.string[: match.start()])
    if re.fullmatch(r"[\w./$*-]+", text) and (follows_keyword or text.startswith("/") or text in ("on", "off")):
        return match[0]
    # A quoted error message is kept, because database drivers report the server's errors in that form.
    is_sentence = text.count(" ") >= 2 and not text.istitle()
    if is_sentence and (ERROR_WORDS.search(text) or _WARNING_WORDS.search(text)):
        return f"{quote}{_QUOTED.sub(_mask_quoted, text)}{quote}"
    return f"{quote}*{quote}"


def _mask_public_address(match: re.Match[str]) -> str:
    with suppress(ValueError):
        if ipaddress.ip_address(match[0]).is_private:
            return match[0]
    return "*"


def _judge_severity(message: str, level: int) -> Severity:
    """Return a message's severity. Its words count first, because most programs use only one syslog level."""
    # A logger name such as "uvicorn.error" does not mean that the line is an error.
    message = re.sub(r"\b\w+\.error:", "", message)
    if re.search(r"(?i)^.{0,30}\b(?:deprecated|debug)\b", message):
        return Severity.PLAIN
    if FATAL_WORDS.search(message) or ERROR_WORDS.search(message):
        is_labelled_harmless = re.search(r"(?i)^.{0,30}\b(?:info|note|notice|log|warn|warning)\b", message)
        return Severity.WARNING if is_labelled_harmless else Severity.ERROR
    return Severity.WARNING if level <= _SYSLOG_ERROR_LEVEL or _WARNING_WORDS.search(message) else Severity.PLAIN
