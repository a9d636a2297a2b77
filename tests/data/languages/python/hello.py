"""Answers with the version of Python."""

import sys


def application(_environment, start_response):
    start_response("200 OK", [])
    return [f"first python {sys.version}".encode()]
