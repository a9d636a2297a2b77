"""The maintenance calendar and the troubleshooting table. Both mention only features that the cluster has."""

from collections.abc import Iterator

from holdfast.views.description.subject import Subject

CLUSTER, YOU = "automatic", "you"


def maintenance_calendar(subject: Subject) -> Iterator[tuple[str, str, str]]:
    """Yield the schedule, description and responsible party of each recurring task."""
    spec = subject.spec
    if subject.backup and subject.folders:
        yield "Hourly", f"Back up the {subject.files}", CLUSTER
    if subject.has_bucket:
        yield "Daily", "Copy the bucket of uploads to another provider, with a job of your own", YOU
    if subject.backup and subject.databases:
        yield f"Daily at {subject.backup.schedule} UTC", "Back up the database", CLUSTER
        yield "Weekly", "Restore a backup beside the database and check it", CLUSTER
    yield "Every two months", "Renew the certificates inside the cluster", CLUSTER
    if spec.patch_every:
        impact = "; a reboot interrupts the service" if subject.alone else ", one server at a time"
        yield f"{spec.patch_every} UTC", f"Install security updates{impact}", CLUSTER
    else:
        yield "Weekly", "Install security updates: holdfast host patch", YOU
    yield "Weekly" if subject.alerts_somebody else "Daily", "Check the cluster's health: holdfast status", YOU
    if spec.sources:
        yield "Monthly", "Update the application and its libraries: holdfast release", YOU
    yield "Quarterly", "Rehearse failures, in a lab or at a quiet hour: holdfast drill prove", YOU
    yield "Quarterly", "Run a security check: holdfast check security", YOU
    if spec.sites:
        yield "Twice a year", "Switch to the standby site and back: holdfast site switch", YOU
    yield "Yearly", "Compare traffic and disk use with the plan, and write this document again", YOU


def troubleshooting_rows(subject: Subject) -> Iterator[tuple[str, str]]:
    """Yield pairs of symptom and remedy."""
    spec = subject.spec
    yield "Requests fail", "holdfast status names the cause and a remedy"
    if spec.of_kind("metrics"):
        yield "An alert has arrived", "holdfast runbook ALERT says what to do"
    if spec.of_kind("logs"):
        yield "There was an outage, and nobody knows why", "holdfast diagnose"
        yield "The application shows errors", "holdfast logs --level error --since 1h"
    if not subject.alone:
        yield "A server does not come back", "Put an empty one at its address, then: holdfast host replace NAME"
    if spec.sources:
        yield "The latest release is broken", "holdfast release rollback"
    for layer in subject.databases if subject.backup else ():
        restore = "holdfast restore" + (f" --layer {layer.name}" if layer.name != layer.kind else "")
        in_layer = f" in {layer.name}" if subject.databases[1:] else ""
        yield f"Somebody dropped a table{in_layer}", f"{restore} --before-drop --table NAME"
        yield f"Somebody deleted rows{in_layer}", f"{restore} --to MOMENT --beside opens an earlier copy"
    if subject.backup and subject.folders:
        yield f"Somebody deleted {subject.files}", "holdfast restore --layer APPLICATION --to MOMENT --missing"
    if subject.has_bucket:
        yield "Somebody deleted uploads", "Restore earlier versions in the bucket, with its provider's tools"
    if spec.sites:
        main, standby = (site.name for site in spec.sites)
        yield "The main site is lost", f"Make sure that it is off, then: holdfast site switch {standby} --lost {main}"
        yield "The standby site is lost, and the main site waits", f"holdfast site switch {main} --lost {standby}"
    elif subject.offsite:
        hosts = " ".join(host.name for host in spec.hosts)
        lost = "The server is lost" if subject.alone else "All servers are lost"
        yield lost, f"Read the chapter on backups, then: holdfast host replace {hosts}"
    yield "Somebody changed a server by hand", "holdfast check drift shows the change, holdfast apply undoes it"
    yield "Your own computer is lost", "On another one, with the recovery key: holdfast join"
