"""The helpers that answer the core's requests on a server.

They are sent with each request, and use only the standard library.
"""
