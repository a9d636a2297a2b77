# Written by Holdfast. Changes made here are shown as drift and undone by the next apply.
"""Let the running server read its certificates and parameters anew: galera-tool reload FACTS"""

import sys
from collections.abc import Iterable
from pathlib import Path

from .facts import read_facts
from .session import Session, SilentError, StatementError, quoted

_CERTIFICATES = ("FLUSH SSL", "SET GLOBAL wsrep_provider_options = 'socket.ssl_reload=1'")
# Those that the file gave at the start or a reload; and those that a person has changed, which go back.
# Not those that Galera and `site.py` set.
_GIVEN = """SELECT LOWER(VARIABLE_NAME) FROM information_schema.SYSTEM_VARIABLES
    WHERE READ_ONLY = 'NO' AND VARIABLE_NAME NOT RLIKE '^(wsrep|read_only|gtid_slave_pos|replicate_)'
        AND (GLOBAL_VALUE_PATH = {} OR GLOBAL_VALUE_ORIGIN = 'SQL')"""


def changes(text: str, given: Iterable[str]) -> tuple[str, ...]:
    """Return the statements that bring a file into force. ``given``: the variables that are not at their default."""
    lines = [line for line in text.splitlines() if " = " in line and not line.startswith("#")]
    wanted = {line.partition(" = ")[0] for line in lines}
    gone = [f"{name} = DEFAULT" for name in given if name not in wanted]
    return tuple(f"SET GLOBAL {each}" for each in (*gone, *lines))


def main(path: str) -> None:
    """Change what has changed. Raises SystemExit with the words of a server that refuses."""
    session = Session()
    try:
        given = session.ask(_GIVEN.format(quoted(path)), timeout_s=10.0)
        for statement in (*_CERTIFICATES, *changes(Path(path).read_text(), given)):
            session.ask(statement, timeout_s=10.0)
    except SilentError as error:
        # One that has not started yet reads them then.
        print(error)
    except StatementError as error:
        sys.exit(str(error))


if __name__ == "__main__":
    main(read_facts(sys.argv[1]).parameters)
