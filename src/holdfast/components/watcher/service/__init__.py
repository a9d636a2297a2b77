"""The watcher service. It uses only the standard library and runs on servers, never while a design is made.

In these modules, the *manager* is the program that supervises the database and holds its leader key, such as Patroni.
"""
