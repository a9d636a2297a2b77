"""Rendering a view as plain text."""

import io

from rich.console import Console, RenderableType


def shown(page: RenderableType, width: int = 100, terminal: bool = False) -> str:
    file = io.StringIO()
    console = Console(file=file, width=width, force_terminal=terminal, color_system="standard" if terminal else None)
    console.print(page, soft_wrap=True)
    return file.getvalue()
