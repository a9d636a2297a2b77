"""Put names and strings into SQL."""


def quote_literal(text: str) -> str:
    """Quote a string as an SQL literal."""
    return "'" + text.replace("'", "''") + "'"


def quote_identifier(text: str) -> str:
    """Quote a name as an SQL identifier."""
    return '"' + text.replace('"', '""') + '"'
