"""Detect plaintext secrets in the cluster file, which people commit, print and share."""

import re

# Variable names that suggest a secret. A name that ends in _key does so unless it has a word such as "public".
_SECRET_NAME = re.compile(
    r"(?i)(.*(password|passwd|passphrase|secret|token|apikey)|(.*_)?(pass|salt|secret_key(_base)?)"
    r"|.*_(pwd|pw)|(?!.*(public|publishable|site|cache|sort|primary|partition|routing|prefix)).*_key)"
)
# Settings that are named after nginx's directives. PROXY_PASS may also be a proxy's password, so its value decides.
_UPSTREAM_SETTING = re.compile(
    r"(?i)(.*_)?((fastcgi|uwsgi|scgi|grpc)_pass=.*|proxy_pass=(\w+://[^@]*|unix:.*|[\w.-]+:\d+(/.*)?|[\d.]{7,15}))"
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
            rf"\bcurl .{{,500}}(-u|--user) [^\s:]+:{_LITERAL_START}",
            r"\b(mysql|maria)\w* (.{,500} )?-p'?\w",
            # A private key, or a token of Stripe, GitHub, GitLab, Slack or DigitalOcean.
            r"PRIVATE KEY-----",
            r"\b([sr]k_live_|ghp_|github_pat_|glpat-|xox[bp]-|dop_v1_)\w|hooks\.slack\.com/services/",
        )
    )
)


def is_secret(variable: str, text: str) -> bool:
    """Return whether an environment variable appears to hold a secret, judging by its name and value."""
    is_harmless = _HARMLESS_VALUE.fullmatch(text) or is_upstream(variable, text)
    return bool(_SECRET_NAME.fullmatch(variable)) and not is_harmless


def is_upstream(variable: str, text: str) -> bool:
    """Return whether a variable such as PROXY_PASS holds the address that requests are passed to."""
    return bool(_UPSTREAM_SETTING.fullmatch(f"{variable}={text}"))


def has_secret(text: str) -> bool:
    """Return whether a command, URL or other text appears to contain a password or token."""
    return bool(_SECRET_IN_TEXT.search(text))
