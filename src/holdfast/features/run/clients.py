"""Open the own client of an application's database or cache, logged in as the application."""

from collections.abc import Sequence

from holdfast.common.errors import UsageError
from holdfast.common.quoting import systemd_value
from holdfast.core.cluster import Cluster
from holdfast.core.errors import RunError
from holdfast.engines.app.clients import client_logins
from holdfast.engines.app.spec import app_name
from holdfast.engines.app.units import SANDBOX
from holdfast.features.run.session import SYSTEMD_RUN, Session, run_session
from holdfast.state.vault import read_values


def open_client(cluster: Cluster, component: str, layer: str, arguments: Sequence[str], label: str) -> int:
    """Run the client of ``layer``, by default the database, and return its exit code. Raises UsageError, RunError."""
    logins = client_logins(cluster.design.context_of(component))
    if not (login := logins.get(layer)):
        choices = f"choose from: {', '.join(logins)}" if logins else "it uses no database and no cache"
        raise UsageError(f"the application has no {layer} with a client: {choices}")
    if not (password := read_values(cluster.vault.path).get(login.secret)):
        raise RunError(f"this folder has no password for {layer}: run holdfast apply, or else holdfast join")

    def make_argv(session: Session) -> tuple[str, ...]:
        # The client runs beside a container too, because images rarely have one.
        user = app_name(session.context.layer)
        properties = (*SANDBOX, f"User={user}", f"BindsTo={session.unit}", f"After={session.unit}")
        return (
            *SYSTEMD_RUN,
            *(("--pty",) if session.has_terminal else ()),
            *(f"--property={text}" for text in (*properties, f"EnvironmentFile={session.variables_file}")),
            # Otherwise the journal would get the arguments. The client's own history ends with its private /tmp.
            f"--description=Client of {layer}",
            *("--setenv=HOME=/tmp", "--setenv=LC_ALL=C.UTF-8", "--"),
            *client_logins(session.context)[layer].argv,
            *arguments,
        )

    variable = f"{login.client.password_variable}={systemd_value(password)}"
    return run_session(cluster, component, make_argv, label, variable)
