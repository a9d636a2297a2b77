"""The plan for moving from the old system: the schedule for copying data, the outage, and the rollback."""

from collections.abc import Iterator, Mapping
from dataclasses import replace

from holdfast.design.design import Design
from holdfast.design.planning.answers import Answers
from holdfast.design.planning.size import estimate_load
from holdfast.design.planning.units import format_rough_duration
from holdfast.model.dump import Dumps
from holdfast.model.progress import format_decimal_size
from holdfast.model.spec import ApplicationOptions
from holdfast.model.sql import SqlTerms
from holdfast.moving.plan import FETCH_SHARE, FILES_PER_S, SWITCH_S, Move, Transfer, estimate_outage_s
from holdfast.views.report.markdown import bullets
from holdfast.views.text import join_names

DATABASE, UPLOADS, WORKING_FILES = "the database", "the uploads", "the working files"
REIMPORT_WARNING = "Do not import again: that would erase the new data."
# A longer outage does not fit into one night.
NIGHT_S = 6 * 3600.0


def move_plan(design: Design, application: str, move: Move, answers: Answers | None) -> Iterator[str]:
    """Yield the plan for one application, as blocks of Markdown."""
    transfers = _list_transfers(design, application, move)
    if answers and estimate_load(answers).bucket_gb:
        yield (
            f"**First fill the bucket.** {describe_bucket_copy(answers)} Follow your software's manual: "
            "a plain copy is not always enough, and `holdfast app import` does not do it. "
            "Once the old site is closed, copy the newest uploads too. If you return to the old site, copy them back."
        )
        if UPLOADS in transfers:
            transfers[WORKING_FILES] = transfers.pop(UPLOADS)
            yield "Leave the uploads out of the FOLDER below: the disks are sized for working files only."
    if not transfers:
        yield (
            "The cluster keeps neither a database nor uploads for this application, so there is nothing to import. "
            "Run `holdfast apply`, test the application, and point DNS at the cluster. To go back, point DNS back."
        )
        return
    yield f"**{describe_move_outage(design, application, move)}**"
    yield bullets(_explain_estimate(transfers))
    steps = _move_steps(design, application, join_names(list(transfers)))
    yield "\n".join(f"{number}. {step}" for number, step in enumerate(steps, start=1))
    dump_caveat = " An older database may refuse a newer dump." if DATABASE in transfers else ""
    yield (
        "**The way back.** Until DNS has changed, just reopen the old site: nothing is lost. After that, new data "
        f"exists only in the cluster. Close the site again, fetch {join_names(list(transfers))} with "
        f"`holdfast app export FOLDER{_app_option(design, application)}`, "
        "load that on the old server, and point DNS back. "
        f"Try it during the rehearsal.{dump_caveat}"
    )


def describe_move_outage(design: Design, application: str, move: Move) -> str:
    """Describe how long the move takes the site offline. Returns "" if nothing has to be copied."""
    transfers = _list_transfers(design, application, move)
    if not transfers:
        return ""
    if not all(transfer.import_s for transfer in transfers.values()):
        return "Moving in takes the service offline once; a rehearsal will show for how long."
    basis = (
        "based on the rehearsal"
        if all(transfer.rehearsal for transfer in transfers.values())
        else "a rough estimate until rehearsed"
    )
    advice = " A database specialist can shorten that." if _exceeds_night(transfers.get(DATABASE, Transfer())) else ""
    if _exceeds_night(transfers.get(UPLOADS, Transfer())):
        advice += " Copying the files beforehand shortens that."
    duration = format_rough_duration(estimate_outage_s(*transfers.values()))
    return f"Moving in takes the service offline once, for about {duration} ({basis}).{advice}"


def describe_bucket_copy(answers: Answers) -> str:
    """Describe how to copy the existing uploads to object storage."""
    if not answers.uploads_gb:
        return "There are no uploads to copy to object storage yet."
    transfer = Transfer(answers.uploads_gb * 1e9)
    return (
        f"Unless they are there already, copy the {answers.uploads_gb:,g} GB of uploads to object storage while the "
        f"old site still runs. Allow {format_rough_duration(transfer.import_s)}, "
        f"at {format_decimal_size(transfer.bytes_per_s)} a second."
    )


def _exceeds_night(transfer: Transfer) -> bool:
    return estimate_outage_s(transfer) > NIGHT_S


def _find_dumps(design: Design, application: str) -> Dumps | None:
    """Return how an application's database is imported, or None if it has no database in the cluster."""
    servers = design.contexts[design.members_of(design.member_name_for(application))[0]].bindings_of(SqlTerms)
    return next((server.offer.terms.dumps for server in servers if server.offer.terms.dumps), None)


def _upload_folders(design: Design, application: str) -> tuple[str, ...]:
    return ApplicationOptions.of(design.spec.layers[application]).files


def _app_option(design: Design, application: str) -> str:
    return f" --app {application}" if len(design.spec.of_kind("app")) > 1 else ""


def _list_transfers(design: Design, application: str, move: Move) -> dict[str, Transfer]:
    dumps = _find_dumps(design, application)
    database = {DATABASE: replace(move.dump, bytes_per_s=dumps.import_bytes_per_s)} if dumps else {}
    return database | ({UPLOADS: move.files} if _upload_folders(design, application) else {})


def _explain_estimate(transfers: Mapping[str, Transfer]) -> Iterator[str]:
    for name, transfer in transfers.items():
        estimate = (
            f"Importing {name} ({format_decimal_size(transfer.size_bytes)}) "
            f"takes about {format_rough_duration(max(transfer.import_s, 1))}"
        )
        if rehearsal := transfer.rehearsal:
            yield (
                f"{estimate}. On {rehearsal.day}, {format_decimal_size(rehearsal.size_bytes)} "
                f"took {format_rough_duration(rehearsal.took_s)}."
            )
        elif transfer.size_bytes:
            per_file = f", and a second for every {FILES_PER_S:g} files" if transfer.file_count else ""
            rate = format_decimal_size(transfer.bytes_per_s)
            yield f"{estimate}, assuming {rate} a second, uncompressed{per_file}."
        else:
            yield (
                f"Allow {format_rough_duration(1e9 / transfer.bytes_per_s)} "
                f"for each GB that this application has in {name}."
            )
    yield (
        f"Export and download are assumed to add {FETCH_SHARE:.0%}, "
        f"and checks and DNS {format_rough_duration(SWITCH_S)}."
    )
    if (
        transfers.keys() == {DATABASE, UPLOADS}
        and (dump_s := transfers[DATABASE].import_s)
        and transfers[UPLOADS].import_s > max(SWITCH_S, dump_s / 4)
    ):
        yield (
            "Import the uploads beforehand: a second import sends only changes. The outage then shrinks to about "
            f"{format_rough_duration(estimate_outage_s(transfers[DATABASE]))}."
        )
    if DATABASE in transfers and _exceeds_night(transfers[DATABASE]):
        yield (
            "That is more than a night. A dump is always loaded in full; for a short outage, a database "
            "administrator must set up replication from the old system."
        )


def _move_steps(design: Design, application: str, contents: str) -> Iterator[str]:
    dumps, folders = _find_dumps(design, application), _upload_folders(design, application)
    export_command = dumps.export_command if dumps else ""
    dump_argument = " old.dump" if export_command else ""
    options = f"{dump_argument}{' --files FOLDER' if folders else ''}{_app_option(design, application)}"
    other_folders = f", and likewise for {join_names(folders[1:])}" if folders[1:] else ""
    into_option = f" --into {folders[0]}" if folders[1:] else ""
    dump_advice = f" Make the dump with `{export_command} >old.dump`." if export_command else ""
    yield (
        "**Two weeks before: build.** Set up the servers and your own application with `holdfast apply`; the import "
        "brings no code. With `closed_until_import: true`, visitors are kept out until the import. "
        "Set up the certificate, alerts and off-site backups now. The old site keeps running."
    )
    yield (
        f"**One week before: rehearse.** Copy {contents} to your computer, and time that.{dump_advice} Run "
        f"`holdfast app import{options}{into_option} --replace`{other_folders}. Test the new site with `mail: catch` "
        "and with payments switched off, because it now holds real data. "
        "Holdfast times the import and uses it in this plan "
        "from then on."
    )
    yield "**Two days before: prepare.** Lower the TTL of your DNS records to 5 minutes. Announce the outage."
    yield "**On the day: close the old site,** and stop its scheduled jobs. The outage begins."
    yield (
        f"**Copy {contents} again,** with the same commands. The import replaces the rehearsal's data and checks "
        "that everything has arrived. If it fails, repeat it or reopen the old site."
    )
    target = "the load balancer" if design.spec.edge.is_behind_balancer else "the cluster's public address"
    yield f"**Switch.** Test the new site, switch mail and payments on, and point DNS at {target}. The outage ends."
    backup = "Run `holdfast backup run`. " if design.spec.of_kind("backup") else ""
    yield f"**Afterwards.** {backup}Keep the old system, closed, for two weeks. {REIMPORT_WARNING}"
