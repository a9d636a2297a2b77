"""Mask secrets in the output of user-defined commands (hooks) that receive a key, such as an API token."""

import re


def masked_last_line(output: str, key: str) -> str:
    """Return the last line of a command's output, with secrets masked.

    ``key`` is the content of the key file that the command received. Each of its long words counts as a secret.
    """
    for secret in re.findall(r"[\w+/.-]{12,}", key):
        output = output.replace(secret, "***")
    return output.strip().rpartition("\n")[2][:300]
