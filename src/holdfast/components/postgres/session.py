"""The settings of `service/pinned.py` for the commands of a design, to which that module is only text."""

import re

from holdfast.model.templates import program

_SETTINGS = re.findall(r'^    r?"(.+)",$', program(__package__, "pinned"), re.MULTILINE)
SAFE_SESSION = " ".join(f"-c {each}" for each in _SETTINGS)
