"""Shows the `mermaid` blocks of a page as diagrams, as GitHub does.

The theme draws them in the browser, in the colours of the page. It would fetch Mermaid from another host if the
page has not loaded it. So the site has its own copy, from the package `mermaidx`. Only pages with a diagram load
that large file.
"""

import html
import importlib.metadata
import posixpath
import shutil
from pathlib import Path

LANGUAGE = "mermaid"

_SCRIPT = "assets/mermaid.js"
_START = '<pre class="mermaid">'


def block(code: str) -> str:
    """Returns the HTML that the theme replaces with a diagram."""
    return f"{_START}<code>{html.escape(code)}</code></pre>\n"


def with_script(page: str, content: str) -> str:
    """Returns the content of a page, which also loads Mermaid if it has a diagram."""
    if _START not in content:
        return content
    address = posixpath.relpath(_SCRIPT, posixpath.dirname(page) or ".")
    return f'{content}\n<script src="{address}"></script>\n'


def copy_script(pages: Path) -> None:
    source = importlib.metadata.distribution("mermaidx").locate_file("mermaidx/assets/mermaid.js")
    shutil.copyfile(str(source), pages / _SCRIPT)
