"""Keep the keys that open the whole cluster on the operator's computer, under whatever name a copy of them has."""

import mmap
from codecs import BOM_UTF16_BE, BOM_UTF16_LE
from collections.abc import Iterable, Mapping
from pathlib import Path

from holdfast.core.errors import RunError

# The start of every key of a CA. Only a file that has it is searched for each of them.
_PEM_MARKER = "PRIVATE KEY-----"


def refuse_master_keys(files: Iterable[Path], recovery_key: str, ca_keys: Mapping[str, str]) -> None:
    """Raise RunError if one of the regular files contains the recovery key, or one of the CAs' keys."""
    # A single line is also found in a copy of the vault, which escapes line ends. The first one is mostly a header.
    key_lines = {name: key.splitlines()[2] for name, key in ca_keys.items()}
    for path in files:
        if path.is_symlink() or not path.stat().st_size:
            continue
        with path.open("rb") as stream, mmap.mmap(stream.fileno(), 0, access=mmap.ACCESS_READ) as content:
            needles = {"the recovery key": recovery_key} if recovery_key else {}
            needles |= key_lines if _contains(content, _PEM_MARKER) else {}
            if name := next((name for name, needle in needles.items() if _contains(content, needle)), ""):
                raise RunError(f"{path} contains {name}, which must stay on this computer: remove it from there")


def _contains(content: mmap.mmap, text: str) -> bool:
    """Return whether a file has an ASCII text in UTF-8, or in either byte order of UTF-16 or UTF-32."""
    is_wide = b"\0" in content[:4] or content[:2] in (BOM_UTF16_LE, BOM_UTF16_BE)
    gaps = ("", "\0", "\0\0\0") if is_wide else ("",)
    return any(content.find(gap.join(text).encode()) >= 0 for gap in gaps)
