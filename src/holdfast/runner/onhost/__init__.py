"""Code that runs on the servers; it may use only the standard library of Python 3.11+.

These modules are sent over standard input, followed by a JSON request (`runner.agent`), and answer in JSON lines.
They are not installed on the server. Their changes are recorded in the ledger (`host/ledger.py`).
"""
