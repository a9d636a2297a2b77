"""A cluster with backups of files, and helpers for tests that run the real restic."""

import json
import shutil
import subprocess
from pathlib import Path
from typing import Any

import pytest

from holdfast.core.contract.member import Member
from holdfast.core.contract.parts import File
from holdfast.core.design.design import Design
from tests.support.cluster_files import build_design

TEXT = """\
name: shop
hosts: {a: 10.5.0.1, b: 10.5.0.2, c: 10.5.0.3, d: 10.5.0.4}
layers:
  wiki: {kind: app, domains: [wiki.example.org], source: wiki, command: wiki, hosts: [a], files: [uploads/, keys]}
  app: {source: app, command: app, domains: [example.org], hosts: [b]}
  database: {hosts: [a, b, c]}
  backup: {to: [{hosts: [d]}, {sftp: {server: "box:23", user: me, path: /home/b, key: k, known_hosts: h}},
                {s3: {endpoint: "store:9000", bucket: shop, access_key: me, secret_key: s}}]}
"""
# Debian 12's restic is too old: it lacks this option, and `--retry-lock`.
WITH_RESTIC = pytest.mark.skipif(
    "sftp.args" not in subprocess.getoutput("restic options"), reason="no recent restic on this computer"
)


def design(text: str = TEXT) -> Design:
    return build_design(text)


def settings(made: Design, host: str) -> dict[str, Any]:
    parts = made.parts[Member("restic", host)]
    found = next(part for part in parts if isinstance(part, File) and part.path.endswith("/files.json"))
    return dict(json.loads(found.content))


def write(folder: Path, **contents: str) -> None:
    shutil.rmtree(folder, ignore_errors=True)
    folder.mkdir()
    for name, text in contents.items():
        (folder / name).write_text(text)


def read(folder: Path) -> dict[str, str]:
    return {path.name: path.read_text() for path in folder.iterdir()}
