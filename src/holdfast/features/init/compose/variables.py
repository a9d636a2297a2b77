"""Compose's variables: ``.env`` files and interpolation.

Passwords are replaced with *marks* such as «DB_PASSWORD» while they are read, so that no later step can copy a
password into the cluster file. Other values from a file of variables, or from the shell, are *private*, unless they
are plainly harmless. They get marks too, in every key. They are revealed only to compare addresses.
"""

import re
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path

from holdfast.common.errors import KnownError
from holdfast.config.load import cluster_text
from holdfast.config.validation.plain_secrets import is_secret, is_upstream
from holdfast.features.init.compose.plain_values import is_plain, is_plain_part

SECRET_MARK = re.compile(r"«(\w+)»")
# The names of secrets that a third party issues. Holdfast cannot generate these.
THIRD_PARTY_SECRET = re.compile(
    r"(?i)(?!SERVICE_).*(SMTP|MAIL|AWS|S3|AZURE|GOOGLE|GITHUB|SLACK|STRIPE|SENTRY|TWILIO|OPENAI|OAUTH|OIDC|LDAP"
    r"|PROXY_PASS|LICEN[CS]E|CLIENT_?SECRET|API_?(KEY|TOKEN)|ACCESS_?KEY|PRIVATE_?KEY).*"
)
# The hosting platform Coolify passes public addresses and generated logins to its templates in these variables.
COOLIFY_ADDRESS = re.compile(r"SERVICE_(?P<form>URL|FQDN)_(?P<name>[\w-]+?)(_(?P<port>\d+))?")
_COOLIFY_LOGIN = re.compile(r"SERVICE_(?:(?P<user>(LOWERCASE)?USER)|PASSWORD\w*?|(REAL)?BASE64|HEX)_(?P<name>\w+)")
# Coolify's addresses are set to subdomains of this provisional domain until the real domains are known.
PENDING_DOMAIN = "pending.invalid"

_NAME = r"[A-Za-z_]\w*"
_BALANCED_TEXT = r"(?:[^{}]|\{(?:[^{}]|\{[^{}]*\})*\})*"
_EXPRESSION = re.compile(rf"\$\$|\$({_NAME})|\$\{{({_NAME})(?:(:?[-?+])({_BALANCED_TEXT}))?\}}")
# An empty line, a comment, a name without a value, or an assignment, whose quoted value may span several lines.
_STATEMENT = re.compile(
    r"""\s*(?:#[^\n]*|\Z|(?:export[ \t]+)?(?P<name>[\w.\[\]-]+)[ \t\r]*(?:\n|\Z|[=:][ \t]*+"""
    r"""(?:'(?P<single>(?:\\.|[^'\\])*)'|"(?P<double>(?:\\.|[^"\\])*)"|(?!['"])(?P<unquoted>[^\n]*))))""",
    re.DOTALL,
)
# The escapes in double quotes. A dollar sign is doubled, which protects it from the interpolation that follows.
_ESCAPE = re.compile(r"""\\(?:([abfnrtv$"\\])|0([0-3][0-7]{2}))""")
_ESCAPED_TEXT = dict(zip('abfnrtv"\\', '\a\b\f\n\r\t\v"\\', strict=True)) | {"$": "$$"}
# Words that only happen to contain the name of a secret. They are not listed the other way round, because a password
# in a name that nobody thought of, such as DBPASS, would be copied into the cluster file.
_ORDINARY_WORD = re.compile(
    r"(?i)(by|com|sur|tres|over|under|multi|(low|high|band|one|two|single|first|second|render)_?)pass(?!w|phrase)"
    r"|basalt|secretar|tokeni[sz]|passwordless"
)
_SECRET_NAME = re.compile(r"(?i)key|.*(pass|salt|secret_?key|secrets|_keys|credentials|password_hash)")
# A long value under a name that mentions a secret, unless the name ends in a word for an ordinary setting.
_LONG_SECRET = re.compile(
    r"(?i)(?!\w*_(algorithm|audience|backend|domain|engine|hasher|header|host|issuer|name|provider|template|type)=)"
    r"\w{,200}(password|secret|token)\w{,200}=(?!.*://)\S{16,}"
)
_HARMLESS_VALUE = re.compile(r"(?i:|true|false|yes|no|on|off|none|null|\d{1,3})|\.?/[a-z0-9_./-]+|.*«.*")

_REFERENCE = re.compile(r"(«\w+»|@@\w+@@)")
# A shorter private value is recognised only as a whole word.
_DISTINCTIVE_LENGTH = 8
MAX_INTERPOLATED_CHARS = 4_000_000


class Variables:
    """The values for interpolation, which start with those of the shell.

    - ``unset_names``: the variables that were used without having a value.
    - ``shell_names``: those that were used with the shell's value.
    - ``files``: the files of variables that were read.
    - ``file_values``: the private values from the project's own files, by the label of their mark.
    """

    def __init__(self, shell: Mapping[str, str]) -> None:
        self.values, self._shell = dict(shell), shell
        self.unset_names: set[str] = set()
        self.shell_names: set[str] = set()
        self.files: list[Path] = []
        self.file_values: dict[str, str] = {}
        self._marks_by_secret: dict[str, dict[str, str]] = {}
        self._marks_by_private_value: dict[str, str] = {}
        self._private_values_by_mark: dict[str, str] = {}
        # These contain another private value, so no name or form makes them harmless.
        self._derived_values: set[str] = set()
        self._interpolated_chars = 0

    def mark(self, name: str, value: str, key: str = "") -> str:
        """Return the mark of a private value, or the value if it is plainly harmless in the Compose key ``key``."""
        if SECRET_MARK.fullmatch(value) or (value not in self._derived_values and is_plain(name, value, key)):
            return value
        if value not in self._marks_by_private_value:
            label = re.sub(r"[^A-Z0-9]|^(?=\d)", "_", name.upper())
            is_taken = f"«{label}_VALUE»" in self._private_values_by_mark
            label += f"_{len(self._private_values_by_mark)}_VALUE" if is_taken else "_VALUE"
            self._marks_by_private_value[value], self._private_values_by_mark[f"«{label}»"] = f"«{label}»", value
            # The project must not get a value of the shell unless the operator gives it.
            if not any(text in value for text in self._private_shell_values()) and "«" not in value:
                self.file_values[label] = value
        return self._marks_by_private_value[value]

    def reveal(self, text: str) -> str:
        """Return ``text`` with its private values, which must be neither printed nor written. Raises KnownError."""
        values = self._private_values_by_mark
        return SECRET_MARK.sub(lambda mark: self._count(values.get(mark[0], mark[0]), mark[1]), text)

    def list_private_marks(self, text: str) -> list[str]:
        """Return the marks of private values in ``text``."""
        return [mark[0] for mark in SECRET_MARK.finditer(text) if mark[0] in self._private_values_by_mark]

    def hide_rewritten(self, name: str, text: str, original: str, origins: Iterable[str]) -> str:
        """Return a variable's value whose addresses have been replaced, with marks for what is still private.

        ``original`` is the value before that, with its marks. The new addresses are references, or in ``origins``.
        """
        if not (marks := self.list_private_marks(original)):
            return text
        new_address = "|".join((_REFERENCE.pattern[1:-1], *map(re.escape, sorted(origins, reverse=True))))
        parts = re.split(f"({new_address})", self.hide_private(text))
        for index, part in enumerate(parts):
            # Every second part is a new address or a mark.
            if index % 2 == 0 and not is_plain_part(part, original):
                self._derived_values.add(part)
                parts[index] = self.mark(f"{name}_PART", part)
                if any(mark.strip("«»") not in self.file_values for mark in marks):
                    self.file_values.pop(parts[index].strip("«»"), None)
        return "".join(parts)

    def _count(self, value: str, name: str) -> str:
        """Return a value that is inserted for a variable. Raises KnownError if too much has been inserted."""
        self._interpolated_chars += len(value) + 1
        if self._interpolated_chars > MAX_INTERPOLATED_CHARS:
            raise KnownError(f"the variables expand to more than {MAX_INTERPOLATED_CHARS:,} characters, at ${name}")
        return value

    def hide_private(self, text: str) -> str:
        """Replace the private values in ``text`` with their marks, the longest first."""
        for value in sorted(
            (value for value in self._marks_by_private_value if value in text), key=len, reverse=True
        ):
            mark, pattern = self._marks_by_private_value[value], re.escape(value)
            if text == value:
                return mark
            if len(value) < _DISTINCTIVE_LENGTH:
                pattern = rf"(?<![A-Za-z0-9]){pattern}(?![A-Za-z0-9])"
            parts = _REFERENCE.split(text)
            text = "".join(part if _REFERENCE.fullmatch(part) else re.sub(pattern, mark, part) for part in parts)
        return text

    def _private_shell_values(self) -> Iterator[str]:
        settings = ((name, self._shell[name]) for name in self.shell_names)
        return (value for name, value in settings if not is_plain(name, value))

    def hide(self, name: str, value: str) -> str:
        """Return a variable's value, or a mark if it is a secret. Two variables stay two, even with one value."""
        words = _ORDINARY_WORD.sub("word", name)
        has_secret_name = is_secret(words, "any value") or _SECRET_NAME.fullmatch(words)
        is_password = has_secret_name or _LONG_SECRET.match(f"{words}={value}")
        if not is_password or _HARMLESS_VALUE.fullmatch(value) or is_upstream(name, value):
            return value
        label = re.sub(r"\W", "_", name.upper())
        taken_marks = [mark for marks in self._marks_by_secret.values() for mark in marks.values()]
        if f"«{label}»" in taken_marks:
            label += f"_{len(taken_marks)}"
        return self._marks_by_secret.setdefault(value, {}).setdefault(name, f"«{label}»")

    def hide_marked(self, name: str, text: str) -> str:
        """Like `hide`, for a text that has the marks of private values."""
        value = self.reveal(text)
        return text if (hidden := self.hide(name, value)) == value else hidden

    def list_equal(self, text: str) -> list[str]:
        """Return the marks of all secrets with the same value as the mark ``text``; for other text, just that."""
        return next(
            (list(marks.values()) for marks in self._marks_by_secret.values() if text in marks.values()), [text]
        )

    def hide_known(self, text: str) -> str:
        """Replace the known secrets in ``text`` with their marks, except short words that may mean something else."""
        for value, marks in self._marks_by_secret.items():
            may_be_ordinary_word = len(value) < 8 or re.fullmatch("[a-z_-]{,15}", value)
            if not may_be_ordinary_word:
                text = text.replace(value, next(iter(marks.values())))
        return text

    def look_up(self, name: str, defaults: Mapping[str, str], key: str = "") -> str | None:
        """Return a variable's value or mark; None if it is not set."""
        if (value := self.values.get(name, defaults.get(name))) is not None:
            if name in self._shell and name != "PWD":
                self.shell_names.add(name)
            return self.mark(name, self.hide(name, value), key)
        if address := COOLIFY_ADDRESS.fullmatch(name):
            scheme = "https://" if address["form"] == "URL" else ""
            return f"{scheme}{address['name'].lower()}.{PENDING_DOMAIN}"
        if login := _COOLIFY_LOGIN.fullmatch(name):
            return f"{login['name'].lower()}_user" if login["user"] else f"«{name}»"
        return None

    def interpolate(self, text: str, defaults: Mapping[str, str]) -> str:
        """Like `interpolate_marked`, but with the private values themselves; for a file of variables."""
        marked = self.interpolate_marked(text, defaults)
        if (value := self.reveal(marked)) != marked:
            self._derived_values.add(value)
        return value

    def interpolate_marked(self, text: str, defaults: Mapping[str, str], key: str = "") -> str:
        """Expand ``$NAME`` and ``${NAME:-default}`` in all their forms. Raises KnownError if that yields too much.

        ``defaults`` holds fallback values. ``key`` is the Compose key that has the text.
        """

        def expand(match: re.Match[str]) -> str:
            name, operator, argument = match[1] or match[2], match[3] or "", match[4]
            if not name:
                # $$ is an escaped dollar sign.
                return "$"
            value = self.look_up(name, defaults, key)
            self._count(value or "", name)
            is_set = bool(value) if operator.startswith(":") else value is not None
            if operator.endswith("+"):
                return self.interpolate_marked(argument, defaults, key) if is_set else ""
            if is_set:
                return value or ""
            if operator.endswith("-"):
                return self.hide_marked(name, self.interpolate_marked(argument, defaults, key))
            # A missing secret gets a mark, so that Holdfast generates it, but only if it seems to be required.
            is_required = operator.endswith("?") or re.search("PASS|SECRET|SALT|ENCRYPTION", name)
            if is_required and not THIRD_PARTY_SECRET.fullmatch(name):
                # The dummy value contains the name, so that each missing secret gets a mark of its own.
                mark = self.hide(name, f"unset {name}")
                if SECRET_MARK.fullmatch(mark):
                    return mark
            self.unset_names.add(name)
            return ""

        return _EXPRESSION.sub(expand, text)

    def read_env_file(
        self, file: Path, earlier: Mapping[str, str] | None = None, is_raw: bool = False
    ) -> dict[str, str]:
        """Return ``earlier`` and the variables of an ``.env`` file, as Compose reads them. Raises KnownError.

        python-dotenv reads another dialect: it expands variables in single quotes, but no ``$NAME`` without braces,
        and has no escape for the dollar sign.
        """
        self.files.append(file)
        values = dict(earlier or {})
        if is_raw:
            assignments = re.findall(r"(?m)^[ \t]*([^#\s=]+)=(.*?)\r?$", cluster_text(file))
            return values | {name: self.hide(name, value) for name, value in assignments}
        for statement in _read_statements(file):
            name = statement["name"]
            if statement["single"] is not None:
                value = statement["single"].replace("\\'", "'")
            elif statement["double"] is not None:
                value = self.interpolate(_ESCAPE.sub(_unescape, statement["double"]), values)
            elif statement["unquoted"] is not None:
                value = self.interpolate(statement["unquoted"].partition(" #")[0].rstrip(), values)
            elif name in self.values:
                value = self.reveal(self.look_up(name, values) or "")
            else:
                continue
            values[name] = self.hide(name, value)
        return values


def _read_statements(file: Path) -> Iterator[re.Match[str]]:
    """Yield the matches of `_STATEMENT` that name a variable. Raises KnownError, which quotes no text of the file."""
    text, position = cluster_text(file), 0
    while position < len(text):
        if not (statement := _STATEMENT.match(text, position)):
            line_number = text.removesuffix(text[position:].lstrip()).count("\n") + 1
            raise KnownError(f"{file}:{line_number}: cannot read this line; write NAME=VALUE, and close any quotes")
        position = statement.end()
        if statement["name"]:
            yield statement


def _unescape(escape: re.Match[str]) -> str:
    return _ESCAPED_TEXT[escape[1]] if escape[1] else chr(int(escape[2], 8))
