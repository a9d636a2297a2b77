"""Holdfast: high availability for ordinary Debian servers, declared in one file and proved by measurement."""

__version__ = "2.1.0"
