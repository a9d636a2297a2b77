"""Mask secrets in the output of user-defined commands (hooks) that receive a key, such as an API token."""

import re

# Any word of at least 12 characters in a key file counts as a secret.
_SECRET = re.compile(r"[\w+/.-]{12,}")
MAX_LINE_LENGTH = 300


def masked_last_line(output: str, key: str) -> str:
    """Return the last line of a command's output, with secrets masked.

    ``key`` is the content of the key file that the command received.
    """
    for secret in _SECRET.findall(key):
        output = output.replace(secret, "***")
    last_line = output.strip().split("\n")[-1]
    return last_line[:MAX_LINE_LENGTH]
