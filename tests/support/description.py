"""Cluster files for the design document, and readers of its tables."""

import re
from functools import cache

from holdfast.core.design.design import weaknesses
from holdfast.features.design_document.output import render_description
from holdfast.features.design_document.subject import Subject
from holdfast.features.init.planning.prices import read_prices
from holdfast.features.init.planning.propose import assess
from holdfast.features.init.planning.reading import read_answers
from tests.support.failures import design

THREE = "a: 10.5.0.1, b: 10.5.0.2, c: 10.5.0.3"
FIVE = f"{THREE}, d: 10.5.0.4, e: 10.5.0.5"
ZONED = "a: {address: 10.5.0.1, zone: dc1}, b: {address: 10.5.0.2, zone: dc1}, c: 10.5.0.3"
S3 = "to: [{hosts: [c]}, {s3: {endpoint: s3.example.org, bucket: far, access_key: K, secret_key: s3.key}}]"
APP = "source: shop, command: shop"
WITH_FILES = f"{APP}, files: [uploads]"


def file_of(hosts: str = THREE, more: str = "", **layers: str | None) -> str:
    """A cluster file; a layer that is None is left out."""
    every = {"edge": "vip: 10.5.0.100", "app": APP, "database": "", "backup": ""} | layers
    lines = "".join(f"  {name}: {{{options}}}\n" for name, options in every.items() if options is not None)
    return f"name: shop\nhosts: {{{hosts}}}\nlayers:\n{lines}{more}\n"


FILES = {
    "usual": file_of(logs="", metrics=""),
    "early": file_of(cache=""),
    "lease": file_of(database="early_failover: false", cache=""),
    "offsite": file_of(backup=S3),
    "no backups": file_of(backup=None),
    "no database": file_of(database=None, backup=None),
    "one server": file_of("a: 10.5.0.1", edge=""),
    "one database": file_of(database="hosts: [c]"),
    "five": file_of(FIVE, database="sync_replicas: 2"),
    "tiers": file_of(FIVE, database="hosts: [a, b, c]", app=f"{APP}, hosts: [d, e]"),
    "zoned": file_of(ZONED),
    "lossy": file_of(more="promises: {durability: performance, rpo: 5s}"),
    "no address": file_of(edge=""),
    "provider": file_of(edge="vip: 203.0.113.7, announce: {command: move, dry_run: look}"),
    "balancer": file_of(edge="trusted_proxies: [10.5.0.9]"),
    "galera": file_of(database="engine: galera", app=WITH_FILES, uploads="kind: files", backup=S3),
    "arbitrator": file_of(database="engine: galera, arbitrator: c", more="promises: {durability: availability}"),
    "local files": file_of(app=WITH_FILES),
    "long logs": file_of(logs="keep: 3650d"),
    "sites": file_of(
        THREE + ", z: {address: 10.6.0.1, site: south}", "sites: {north: {}, south: {standby: true}}", backup=None
    ),
}
FILES["sites with files"] = FILES["sites"].replace(
    f"{APP}}}", f"{WITH_FILES}}}\n  uploads: {{kind: files}}\n  cache: {{}}"
)
FILES["galera sites"] = FILES["sites"].replace("database: {}", "database: {engine: galera}")
FILES["lab"] = FILES["early"].replace("10.5.", "10.77.")


@cache
def subject(name: str, answers: str = "") -> Subject:
    made = design(FILES[name])
    given = read_answers(answers, "answers.yaml") if answers else None
    proposal = assess(given, read_prices(), made) if given else None
    return Subject(made, weaknesses(made.spec), proposal)


def document(name: str, answers: str = "") -> str:
    """The text with single spaces, and each paragraph and table row on one line."""
    text = render_description(subject(name, answers), "2026-12-25")
    return re.sub(" +", " ", re.sub(r"(?<!\n)\n(?![\n|-])", " ", text))


def rows(text: str, first: str) -> list[list[str]]:
    """The cells of all table rows whose first cell fits a pattern."""
    every = ([cell.strip() for cell in line[1:-1].split("|")] for line in text.splitlines() if line.startswith("|"))
    return [cells for cells in every if re.fullmatch(first, cells[0])]


def row(text: str, first: str) -> list[str]:
    (found,) = rows(text, first)
    return found[1:]
