"""The part of ``release`` that runs on servers."""
