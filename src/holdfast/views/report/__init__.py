"""Drill reports as Markdown, as a self-contained HTML page, as JUnit XML, and for the terminal."""
