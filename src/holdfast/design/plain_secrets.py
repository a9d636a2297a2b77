"""Detect plaintext secrets in the cluster file, which people commit, print and share."""

import re

# Variable names that suggest a secret. A name that ends in _key does so unless it has a word such as "public".
_SECRET_NAME = re.compile(
    r"(?i)(.*(password|passwd|passphrase|secret|token|apikey)|(.*_)?(pass|salt|secret_key(_base)?)"
    r"|.*_(pwd|pw)|(?!.*(public|publishable|site|cache|sort|primary|partition|routing|prefix)).*_key)"
)
# Values that are not secrets: empty text, booleans, small numbers, paths and references to other variables.
_HARMLESS_VALUE = re.compile(
    r"(?i)|true|false|yes|no|on|off|none|null|\d{1,3}|[/$@].*|.*@@\w+@@.*|.*\.(pem|key|json|txt)"
)
# The start of a literal value, as opposed to a reference to a variable or file.
_LITERAL_START = r"""["']?(?![/@-])[\w+/!#.=-]"""
_SECRET_IN_TEXT = re.compile(
    "|".join(
        (
            # A password in a URL.
            r"://[^/\s:@]*:[^/\s@$]+@",
            # A token in an HTTP header.
            rf"(?i:\bbearer |authorization: *(basic|token) |[\w-](token|api-?key|auth-key): *){_LITERAL_START}{{4}}",
            # An assignment, or an option of a command.
            rf"(?i:(password|passwd|_pwd|secret|token|(api|secret|access)[_-]?key)=){_LITERAL_START}",
            rf" --(password|secret|token|api-key) {_LITERAL_START}",
            rf"\bcurl .*(-u|--user) [^\s:]+:{_LITERAL_START}",
            r"\b(mysql|maria)\w* (.* )?-p'?\w",
            # A private key, or a token of Stripe, GitHub, GitLab, Slack or DigitalOcean.
            r"PRIVATE KEY-----",
            r"\b([sr]k_live_|ghp_|github_pat_|glpat-|xox[bp]-|dop_v1_)\w|hooks\.slack\.com/services/",
        )
    )
)


def is_secret(variable: str, text: str) -> bool:
    """Return whether an environment variable appears to hold a secret, judging by its name and value."""
    return bool(_SECRET_NAME.fullmatch(variable)) and not _HARMLESS_VALUE.fullmatch(text)


def has_secret(text: str) -> bool:
    """Return whether a command, URL or other text appears to contain a password or token."""
    return bool(_SECRET_IN_TEXT.search(text))
