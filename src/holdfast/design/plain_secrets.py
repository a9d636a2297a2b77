"""Secrets that are written into the cluster file itself, which people commit, print and pass around."""

import re

_NAME = re.compile(
    r"(?i)(.*(password|passwd|passphrase|secret|token|apikey)|(.*_)?(pass|salt|secret_key(_base)?)"
    r"|.*_(pwd|pw)|(?!.*(public|publishable|site|cache|sort|primary|partition|routing|prefix)).*_key)"
)
# Switches, small numbers, paths and references to other variables.
_HARMLESS = re.compile(r"(?i)|true|false|yes|no|on|off|none|null|\d{1,3}|[/$@].*|.*\.(pem|key|json|txt)")
# A value that no variable or file stands for.
_VALUE = r"""["']?(?![/@-])[\w+/!#.=-]"""
_IN_TEXT = re.compile(
    "|".join(
        (
            r"://[^/\s:@]*:[^/\s@$]+@",
            rf"(?i:\bbearer |authorization: *(basic|token) |[\w-](token|api-?key|auth-key): *){_VALUE}{{4}}",
            rf"(?i:(password|passwd|_pwd|secret|token|(api|secret|access)[_-]?key)=){_VALUE}",
            rf" --(password|secret|token|api-key) {_VALUE}",
            rf"\bcurl .*(-u|--user) [^\s:]+:{_VALUE}",
            r"\b(mysql|maria)\w* (.* )?-p'?\w",
            r"PRIVATE KEY-----",
            r"\b([sr]k_live_|ghp_|github_pat_|glpat-|xox[bp]-|dop_v1_)\w|hooks\.slack\.com/services/",
        )
    )
)


def is_secret(variable: str, text: str) -> bool:
    """Tell whether the value of an environment variable seems to be a secret, by its name."""
    return bool(_NAME.fullmatch(variable)) and not _HARMLESS.fullmatch(text)


def has_secret(text: str) -> bool:
    """Tell whether a command, URL or other text seems to contain a password or token."""
    return bool(_IN_TEXT.search(text))
