"""Code that runs on the servers; it may use only the standard library of Python 3.11+.

These modules are sent over standard input, followed by a JSON request (`runner.agent`), and answer in JSON lines.
They are not installed on the server. The changes that they make are recorded in a file on the server, the *ledger*
(`host/ledger.py`).
"""
