"""Check that a MySQL dump is complete. Each dump tool has its own ending, and the header identifies the tool."""

import re

from holdfast.core.contract.hooks.dumps import TRUNCATED_MESSAGE, DumpError, Statement

_COMPLETED = re.compile(rb"-- Dump completed(?: on[\w\s:,+-]*)?")
_TIMESTAMP = re.compile(rb"-- \d{4}-\d\d-\d\d \d\d:\d\d:\d\d(?: [\w/:+-]+)?")
# Maps the first comment of a dump (its header) to the pattern that its last comment (its end marker) must match.
_END_MARKERS = {
    b"-- MySQL dump ": _COMPLETED,
    b"-- MariaDB dump ": _COMPLETED,
    b"-- Adminer": _TIMESTAMP,
    b"-- AdminNeo ": _TIMESTAMP,
}
_SET = re.compile(rb"(?:/\*M?!\d*\s*)?SET\b", re.IGNORECASE)
_CONTENT = re.compile(rb"CREATE\s+TABLE|INSERT|REPLACE", re.IGNORECASE)
# A dump saves session settings in @OLD_* variables at its start, and restores them at its end. AUTOCOMMIT is ignored,
# because it is saved and restored around each table.
_SAVED = re.compile(rb"@OLD_(?!AUTOCOMMIT)(\w+)\s*=")
_RESTORED = re.compile(rb"=\s*(?:IF(?:NULL)?\()?@OLD_(\w+)")
# phpMyAdmin writes this in place of a damaged table, and then ends the dump normally.
_UNREADABLE = re.compile(rb"(?:--|#) Error reading (?:data|structure) for table ")


class EndCheck:
    """Tracks the statements and comments of a dump to detect truncation.

    A complete dump ends with the end marker of the tool that wrote it. If the tool has none, the dump ends by
    restoring all settings that it saved. A dump that has neither ending, as with ``--compact``, looks the same as a
    truncated one.
    """

    def __init__(self) -> None:
        self._end_marker: re.Pattern[bytes] | None = None
        self._saved_settings: set[bytes] = set()
        self._in_header, self._at_end, self._after_comment = True, False, False

    def feed(self, statement: Statement) -> None:
        """Process the next statement or comment. Raises DumpError if it shows that the dump is incomplete."""
        is_comment = statement.text.startswith((b"--", b"#"))
        if is_comment:
            self._feed_comment(statement)
        elif _SET.match(statement.text):
            self._feed_setting(statement.text.upper())
        else:
            self._in_header = self._in_header and not _CONTENT.match(statement.text)
            self._at_end = False
        self._after_comment = is_comment

    def require_end(self) -> None:
        """Raise DumpError unless the dump may end here."""
        if not self._at_end:
            hint = "End a complete script that was written by hand with the line `-- Dump completed`"
            raise DumpError(f"{TRUNCATED_MESSAGE}. Do not use --compact, which leaves those lines out. {hint}")

    def _feed_setting(self, text: bytes) -> None:
        if (self._in_header or self._at_end) and (saved := _SAVED.findall(text)):
            self._saved_settings.update(saved)
            self._in_header, self._at_end = True, False
        elif self._saved_settings:
            self._saved_settings.difference_update(_RESTORED.findall(text))
            self._at_end = not self._saved_settings and not self._end_marker

    def _feed_comment(self, comment: Statement) -> None:
        if _UNREADABLE.match(comment.text):
            raise DumpError(
                f"line {comment.line} says that a table could not be read: repair the table, and dump again"
            )
        # Dumps mention table names in comments. A name with line breaks becomes several consecutive comments, one of
        # which could imitate the end marker. So a marker is ignored if it follows another comment while some saved
        # settings have not been restored yet.
        may_be_table_name = self._after_comment and self._saved_settings
        if (self._end_marker or _COMPLETED).fullmatch(comment.text) and not may_be_table_name:
            self._end_marker, self._at_end = None, True
        for header, marker in _END_MARKERS.items():
            if comment.text.startswith(header):
                if self._end_marker:
                    # A second dump begins here, for example a dump of the rows that was appended to a dump of the
                    # schema. The first dump must be complete.
                    self.require_end()
                self._end_marker, self._in_header, self._at_end = marker, True, False
