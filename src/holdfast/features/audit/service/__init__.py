"""The part of an audit that runs on servers."""
