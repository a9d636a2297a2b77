"""The watcher service. It uses only the standard library and runs on servers, never while a design is made."""
