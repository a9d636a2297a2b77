"""Have the running server reload its certificates and parameters: galera-tool reload FACTS"""

import sys
from collections.abc import Iterable, Mapping
from contextlib import closing
from pathlib import Path

from holdfast.host.errors import HostError

from .facts import read_facts, read_options
from .session import DisconnectedError, Session, quoted
from .sizing import measure_variables

TIMEOUT_S = 10.0
_RELOAD_CERTIFICATES = ("FLUSH SSL", "SET GLOBAL wsrep_provider_options = 'socket.ssl_reload=1'")
# Lists the variables read from the option file at startup, and those changed by SQL since then, either by
# a reload or by hand. Variables managed by Galera or `site.py` are excluded.
_CHANGED_VARIABLES_QUERY = """SELECT LOWER(VARIABLE_NAME) FROM information_schema.SYSTEM_VARIABLES
    WHERE READ_ONLY = 'NO' AND VARIABLE_NAME NOT RLIKE '^(wsrep|read_only|gtid_slave_pos|replicate_)'
        AND (GLOBAL_VALUE_PATH = {} OR GLOBAL_VALUE_ORIGIN = 'SQL')"""


def reload_statements(text: str, changed_variables: Iterable[str], options: Mapping[str, str]) -> tuple[str, ...]:
    """Return the statements that put the option file ``text`` into effect.

    Each of the ``changed_variables`` that the file does not set is reset. If the variable is in ``options``, which
    holds the values of all our option files, it gets that value. Otherwise it gets MariaDB's default.
    """
    lines = [line for line in text.splitlines() if " = " in line and not line.startswith("#")]
    configured = {line.partition(" = ")[0] for line in lines}
    resets = [f"{name} = {options.get(name, 'DEFAULT')}" for name in changed_variables if name not in configured]
    return tuple(f"SET GLOBAL {assignment}" for assignment in (*resets, *lines))


def main(session: Session, path: Path, computed_variables: Mapping[str, str]) -> None:
    """Apply the option file. Raises SystemExit if the server refuses a value or does not answer in time.

    If a variable was removed from the file and is among the ``computed_variables`` (see `sizing.py`), it gets the
    computed value.
    """
    try:
        changed_variables = session.query(_CHANGED_VARIABLES_QUERY.format(quoted(str(path))), TIMEOUT_S)
        for statement in (
            *_RELOAD_CERTIFICATES,
            *reload_statements(path.read_text(), changed_variables, {**computed_variables, **read_options(path)}),
        ):
            session.query(statement, TIMEOUT_S)
    except DisconnectedError as error:
        print(f"{error}; no reload is needed, because the server reads its files when it starts")
    except HostError as error:
        sys.exit(f"the reload failed: {error}")


if __name__ == "__main__":
    facts = read_facts(sys.argv[1])
    with closing(Session()) as local_session:
        main(local_session, facts.parameters_file, measure_variables(facts))
