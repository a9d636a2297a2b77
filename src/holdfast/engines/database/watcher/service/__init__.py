"""The watcher service, which speeds up database failover. It runs on servers, so it uses only the standard library.

In these modules, the *manager* is the program that supervises the database and holds its leader key, such as Patroni.
"""
