"""Markdown, HTML and SVG for reports and documents."""
