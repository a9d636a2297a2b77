"""Drill reports as Markdown, as a self-contained HTML page, as JUnit XML, and for the terminal."""

from holdfast.views.report.html import html
from holdfast.views.report.junit import junit
from holdfast.views.report.markdown import markdown
from holdfast.views.report.terminal import matrix, summary

__all__ = ["html", "junit", "markdown", "matrix", "summary"]
