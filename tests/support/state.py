"""A second operator, and the recovery key that lets them join."""

import shutil

from holdfast.common.errors import Exit
from tests.support.cli import Desk

KEY = "HOLDFAST_RECOVERY_KEY"


def another(desk: Desk) -> Desk:
    """The same servers, seen from a folder with the cluster file alone."""
    folder = desk.folder.parent / "bob"
    shutil.copytree(desk.folder, folder, ignore=shutil.ignore_patterns(".holdfast"))
    return Desk(folder, desk.monkeypatch, desk.capsys, desk.machines, desk.down)


def recovery_key(desk: Desk) -> str:
    code, printed, _ = desk.holdfast("secret", "recovery-key")
    assert code == Exit.OK
    return printed.strip()


ELSEWHERE = """  backup:
    to: [{s3: {endpoint: store.example.org, bucket: shop-backups, access_key: me, secret_key: s3.key}}]
"""
