"""The library of all code that runs on servers. It needs the standard library of Python 3.11+, and a few values of
`model/` that are shipped with it.

It travels with each request (`runner/agent.py`), lies on every host for the programs of components
(`model/programs.py`), and serves the operator's computer too.
"""
