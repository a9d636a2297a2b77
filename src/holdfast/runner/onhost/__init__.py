"""Runs on the servers; standard library of Python 3.11+ only.

The modules of this folder are sent over standard input with a JSON request behind them (`runner.agent`) and
answer in JSON lines; nothing stays on the server. What they have changed stands in `host/ledger.py`.
"""
