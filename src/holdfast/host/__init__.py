"""The ground floor: what all code that runs on servers stands on. Standard library of Python 3.11+ only.

It travels with each request (`runner/agent.py`), lies on every host for the programs of components
(`model/programs.py`), and serves the operator's computer too.
"""
