"""The library shared by all code that runs on servers.

It depends only on the standard library of Python 3.11+, and on a few pure modules that are shipped with it.
The library is sent with each request (`core/agent.py`), installed on every host as part of Holdfast's program
(`core/contract/programs.py`), and also used on the operator's computer.
"""
