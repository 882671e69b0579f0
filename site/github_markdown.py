"""Renders a page as GitHub does.

Zensical reads another dialect of Markdown, with other rules for lists, tables and anchors. So it gets each block as
HTML. Only the headings stay Markdown, because it makes the table of contents from them.
"""

import contextlib
import html
import re
from collections.abc import Callable, Iterator

from markdown_it import MarkdownIt
from markdown_it.token import Token
from markdown_it.tree import SyntaxTreeNode
from pygments import highlight
from pygments.formatters import HtmlFormatter
from pygments.lexers import get_lexer_by_alias
from pygments.util import ClassNotFound

import diagrams

_PARSER = MarkdownIt("commonmark").enable(["table", "strikethrough"])

# Lengths in characters, from which a table treats text specially.
_LONG_CELL = 50
_LONG_CODE = 24


def parse(text: str) -> SyntaxTreeNode:
    return SyntaxTreeNode(_PARSER.parse(text))


def plain_text(node: SyntaxTreeNode) -> str:
    return "".join(part.content for part in node.walk() if part.type in ("text", "code_inline"))


def links(node: SyntaxTreeNode) -> Iterator[SyntaxTreeNode]:
    return (part for part in node.walk() if part.type == "link")


def render(text: str, rewrite: Callable[[str], str]) -> str:
    """Returns the page for Zensical. `rewrite` gives the new target of each link and image."""
    tree = parse(text)
    anchors: set[str] = set()
    for node in tree.walk():
        if attribute := {"link": "href", "image": "src"}.get(node.type):
            node.attrs[attribute] = rewrite(str(node.attrs[attribute]))
        elif node.type == "heading":
            node.attrs["id"] = _new_anchor(plain_text(node), anchors)
        elif node.type == "td":
            _fit_cell(node)
    return "\n".join(map(_block, tree.children))


def code_block(code: str, language: str) -> str:
    """Returns the HTML of highlighted code. An unknown language gets no colours."""
    content = html.escape(code)
    with contextlib.suppress(ClassNotFound):
        content = highlight(code, get_lexer_by_alias(language), HtmlFormatter(nowrap=True))
    return f'<div class="highlight language-{html.escape(language)}"><pre><code>{content}</code></pre></div>\n'


def _new_anchor(title: str, used: set[str]) -> str:
    """A repeated heading gets `-1`, then `-2`."""
    anchor = first = re.sub(r"[^\w -]", "", title).lower().replace(" ", "-")
    repeats = 0
    while anchor in used:
        repeats += 1
        anchor = f"{first}-{repeats}"
    used.add(anchor)
    return anchor


def _fit_cell(cell: SyntaxTreeNode) -> None:
    """Marks a long cell for the style sheet, and lets a long name in it wrap between its words."""
    if len(plain_text(cell)) >= _LONG_CELL:
        cell.attrs["class"] = "long"
    for node in cell.walk():
        if node.token and node.type == "code_inline" and len(node.content) >= _LONG_CODE:
            content = re.sub(r"(?<=\w[_./,])(?=\w)", "<wbr>", html.escape(node.content))
            node.token.type, node.token.content = "html_inline", f'<code class="long">{content}</code>'


def _block(node: SyntaxTreeNode) -> str:
    if node.type == "heading":
        return f"{'#' * int(node.tag[1])} {node.children[0].content} {{#{node.attrs['id']}}}\n"
    tokens = [_highlighted(token) if token.type == "fence" else token for token in node.to_tokens()]
    return str(_PARSER.renderer.render(tokens, _PARSER.options, {}))


def _highlighted(fence: Token) -> Token:
    # Attributes for rustdoc follow a comma, as in `rust,no_run`.
    language = re.split("[, ]", fence.info.strip())[0]
    if language == diagrams.LANGUAGE:
        return Token("html_block", "", 0, content=diagrams.block(fence.content))
    code = _without_hidden_lines(fence.content) if language == "rust" else fence.content
    return Token("html_block", "", 0, content=code_block(code, language))


def _without_hidden_lines(code: str) -> str:
    """As in rustdoc, `#` hides a line of an example, and `##` stands for `#`."""
    shown = re.sub(r"(?m)^ *#( .*)?\n", "", code)
    return re.sub(r"(?m)^( *)##", r"\1#", shown)
