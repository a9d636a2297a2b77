"""The reports of drills: terminal, Markdown, HTML and JUnit."""
