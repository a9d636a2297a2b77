"""The plan for moving from the old system: the schedule for copying data, the outage, and the rollback."""

from collections.abc import Collection, Iterator, Mapping
from dataclasses import replace

from holdfast.cli.documents.markdown import bullets
from holdfast.common.progress import format_decimal_size
from holdfast.common.text import join_names
from holdfast.config.spec import ApplicationOptions
from holdfast.core.contract.hooks.dumps import Dumps
from holdfast.core.contract.sql import SqlTerms
from holdfast.core.design.design import Design
from holdfast.features.app_import.estimate import SWITCH_S, Move, Transfer, estimate_outage_s
from holdfast.features.init.planning.answers import Answers, Storage
from holdfast.features.init.planning.units import format_rough_duration

DATABASE, UPLOADS, WORKING_FILES = "the database", "the uploads", "the other files"
# The longest outage that fits into one night.
NIGHT_S = 6 * 3600.0


def move_plan(design: Design, application: str, move: Move, answers: Answers | None) -> Iterator[str]:
    """Yield the plan for one application, as blocks of Markdown.

    ``move`` has the sizes of the data to import, and ``answers`` the answers given to `holdfast init`, if any.
    """
    transfers = _list_transfers(design, application, move)
    if answers and answers.storage is Storage.BUCKET and answers.uploads_gb:
        duration = format_rough_duration(Transfer(answers.uploads_gb * 1e9).import_s)
        yield (
            f"**First copy the uploads to object storage,** as your software's manual describes. Allow {duration}. "
            "After closing the old site, copy the newest uploads. Import only the files that stay on the servers."
        )
        if UPLOADS in transfers:
            transfers[WORKING_FILES] = transfers.pop(UPLOADS)
    if not transfers:
        yield "This application keeps no data in the cluster, so there is nothing to import."
        return
    yield f"**{_describe_outage(transfers.values())}**"
    yield bullets(_explain_estimate(transfers))
    yield "\n".join(f"{number}. {step}" for number, step in enumerate(_move_steps(design, application), start=1))


def _describe_outage(transfers: Collection[Transfer]) -> str:
    if not all(transfer.import_s for transfer in transfers):
        return "Moving in takes the service offline once; a rehearsal will show for how long."
    is_rehearsed = all(transfer.rehearsal for transfer in transfers)
    basis = "based on the rehearsal" if is_rehearsed else "a rough estimate until rehearsed"
    duration = format_rough_duration(estimate_outage_s(*transfers))
    return f"Moving in takes the service offline once, for about {duration} ({basis})."


def _find_dumps(design: Design, application: str) -> Dumps | None:
    """Return the dump settings of an application's database, or None if it has no database in the cluster."""
    servers = design.context_of(design.member_name_for(application)).bindings_of(SqlTerms)
    return next((server.offer.terms.dumps for server in servers if server.offer.terms.dumps), None)


def _list_transfers(design: Design, application: str, move: Move) -> dict[str, Transfer]:
    dumps = _find_dumps(design, application)
    transfers = {}
    if dumps:
        transfers[DATABASE] = replace(move.dump, bytes_per_s=dumps.import_bytes_per_s)
    if ApplicationOptions.of(design.spec.layers[application]).kept_folders:
        transfers[UPLOADS] = move.files
    return transfers


def _explain_estimate(transfers: Mapping[str, Transfer]) -> Iterator[str]:
    """Yield the duration of each transfer whose size is known, and the ways to shorten the outage."""
    for name, transfer in transfers.items():
        if transfer.import_s:
            size = format_decimal_size(transfer.size_bytes)
            duration = format_rough_duration(max(transfer.import_s, 1))
            basis = f", based on the rehearsal on {transfer.rehearsal.day}" if transfer.rehearsal else ""
            yield f"Importing {name} ({size}) takes about {duration}{basis}."
    dump, uploads = transfers.get(DATABASE, Transfer()), transfers.get(UPLOADS, Transfer())
    # Advise importing the uploads in advance only if they make up a large share of the outage: they take longer than
    # switching DNS (SWITCH_S), and longer than a quarter of the database import.
    if dump.import_s and uploads.import_s > max(SWITCH_S, dump.import_s / 4):
        yield (
            "Import the uploads beforehand: a second import sends only changes. The outage then shrinks to about "
            f"{format_rough_duration(estimate_outage_s(dump))}."
        )
    if estimate_outage_s(dump) > NIGHT_S:
        yield "Importing the database takes more than a night. For a shorter outage, replicate from the old system."


def _move_steps(design: Design, application: str) -> Iterator[str]:
    dumps = _find_dumps(design, application)
    folders = ApplicationOptions.of(design.spec.layers[application]).kept_folders
    app_option = f" --app {application}" if len(design.spec.of_kind("app")) > 1 else ""
    # The dump comes last, because importing it opens a `closed_until_import` application to visitors.
    commands = [f"`holdfast app import --files FOLDER --into {folder}{app_option} --replace`" for folder in folders]
    if dumps:
        commands += [f"`{dumps.export_command} >old.dump`", f"`holdfast app import old.dump{app_option} --replace`"]
    yield "**Build** the cluster: configure `closed_until_import` and off-site backups, then run `holdfast apply`."
    yield f"**Rehearse** with {join_names(commands)}. Test with `mail: catch`, and with payments switched off."
    yield "**Two days before,** lower the TTL of your DNS records to 5 minutes."
    yield "**On the day,** close the old site, stop its scheduled jobs, and repeat the commands of the rehearsal."
    yield "**Switch:** enable mail and payments, and point DNS at the cluster. Another import would erase new data."
    yield (
        "**To go back** before the switch, reopen the old site. After the switch, close the new site, load the "
        f"output of `holdfast app export FOLDER{app_option}` on the old server, and point DNS back."
    )
