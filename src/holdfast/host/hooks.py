"""Commands of the user that are given a key, such as the token of a provider."""

import re


def last_words(output: str, key: str) -> str:
    """Return the last line of an output, without any long word of the key file."""
    for word in re.findall(r"[\w+/.-]{12,}", key):
        output = output.replace(word, "***")
    return output.strip().rpartition("\n")[2][:300]
