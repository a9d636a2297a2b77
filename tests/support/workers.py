"""A cluster file with workers and jobs."""

from holdfast.core.design.design import Design
from tests.support.cluster_files import build_design

TEXT = """\
name: shop
hosts: {a: 10.5.0.1, b: 10.5.0.2, c: 10.5.0.3}
layers:
  app:
    source: shop
    command: python3 -m shop
    workers: {mail: {command: python3 mail.py}, import: {command: python3 import.py, single: true}}
    schedule: {clean: {command: python3 clean.py, at: "03:00"}}
"""


def design(text: str = TEXT) -> Design:
    return build_design(text)
