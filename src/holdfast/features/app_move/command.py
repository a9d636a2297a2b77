"""The ``app move`` command: move an existing WordPress site into a cluster."""

from collections.abc import Mapping
from pathlib import Path
from typing import Annotated

import typer

from holdfast.cli.options import FileOption, SiteOption, YesOption
from holdfast.common.errors import UsageError
from holdfast.core.opening import CLUSTER_FILE
from holdfast.features.app_move.steps import PASSWORD_FILE, follow_site, host_of_url, move_site
from holdfast.features.app_move.wordpress import MoveOptions
from holdfast.features.init.command import parse_servers


def app_move(
    folder: Annotated[Path, typer.Argument(help="The old site's folder, with wp-config.php and the uploads.")],
    dump: Annotated[
        str, typer.Argument(help="A dump of the old site's database, plain or compressed. Leave it out with --from.")
    ] = "",
    servers: Annotated[
        list[str] | None,
        typer.Argument(help="Your servers, as NAME=ADDRESS or ADDRESS. Without any, a lab's machines are used."),
    ] = None,
    source: Annotated[
        str, typer.Option("--from", help="Replicate the running site at [USER@]HOST[:PORT]:/PATH, without a dump.")
    ] = "",
    site: SiteOption = "",
    vip: Annotated[str, typer.Option("--vip", help="The floating address: a free one in the servers' network.")] = "",
    url: Annotated[str, typer.Option("--url", help="The site's new address, if it changes.")] = "",
    acme: Annotated[
        str, typer.Option("--acme", help="Your mail address for Let's Encrypt. By giving it, you accept their terms.")
    ] = "",
    mail: Annotated[str, typer.Option("--mail", help="The SMTP server of your mail service: NAME[:PORT].")] = "",
    mail_user: Annotated[str, typer.Option("--mail-user", help="The SMTP login; prompts for the password.")] = "",
    mail_sender: Annotated[
        str, typer.Option("--mail-sender", help="The sender's address. Defaults to --mail-user.")
    ] = "",
    mail_ca: Annotated[
        str, typer.Option("--mail-ca", help="The CA certificate, if you run your own mail server.")
    ] = "",
    rehearse: Annotated[
        bool, typer.Option("--rehearse", help="Keep WordPress's cron off until a final import with --replace.")
    ] = False,
    replace_data: Annotated[
        bool, typer.Option("--replace", help="Import again, overwriting the site's data in the cluster.")
    ] = False,
    file: FileOption = CLUSTER_FILE,
    yes: YesOption = False,
) -> None:
    """Move a WordPress site into a cluster: copy its code, write and apply the cluster file, and import its data.

    The site's old address is replaced in the database. The site opens to visitors only after a full import. The old
    folder is not changed. The command asks before it changes a server. If it stops, run it again to continue; servers
    and options that you then leave out keep their earlier values.

    With --from, the old site stays online until `holdfast app import --cutover`, and keeps its address.
    """
    smtp_options = {"user": mail_user, "password": PASSWORD_FILE if mail_user else "", "ca": mail_ca}
    mail_section = _parse_mail_options(mail, mail_sender or mail_user, smtp_options)
    new_host = host_of_url(url) if url else ""
    addresses = list(servers or ())
    if source and dump:
        # With --from there is no dump, so the argument that was parsed as ``dump`` is really the first server.
        addresses.insert(0, dump)
    options = MoveOptions(parse_servers(addresses, vip, standby=()), new_host, acme, mail_section, rehearse)
    if source and (rehearse or replace_data):
        raise UsageError("--rehearse and --replace work only with a dump, not with --from")
    if site and not source:
        raise UsageError("--site needs --from")
    if source:
        follow_site(file, folder, source, site, options, yes)
    elif dump:
        move_site(file, folder, Path(dump), options, replace_data, yes)
    else:
        raise UsageError("specify either a DUMP of the old site's database, or the old server with --from")


def _parse_mail_options(server: str, sender: str, smtp_options: Mapping[str, str]) -> dict[str, str]:
    """Return the `mail` section of the cluster file, or {} if ``server`` is empty. Raises UsageError."""
    if not server:
        if sender or any(smtp_options.values()):
            raise UsageError("no mail server was specified: add --mail smtp.example.org")
        return {}
    if "@" not in sender:
        raise UsageError("the sender's address is missing: add --mail-sender web@example.org")
    return {"server": server, "sender": sender, **smtp_options}
