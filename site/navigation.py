"""Makes the navigation from the index of the manual.

Each heading of the second or third level is a section. The first link of each item in its lists is a page. The index of
the internals is read in the same way, and its entries follow the link to it.
"""

from collections.abc import Iterator
from urllib.parse import unquote

from markdown_it.tree import SyntaxTreeNode

import github_markdown
import python_api
from repository import Repository, staged

INDEX = "docs/README.md"
INTERNALS = "docs/internals/README.md"

# Each entry has a title, and either a page or further entries.
Entries = list[dict[str, "str | Entries"]]


def read(repository: Repository) -> Entries:
    top: Entries = [{"Overview": staged("README.md")}, {"Contents": staged(INDEX)}]
    # The theme can mark only one entry as the current page.
    listed = {"README.md", INDEX}
    return _without_empty_sections(top + _entries(INDEX, repository, listed))


def _entries(index: str, repository: Repository, listed: set[str]) -> Entries:
    """Leaves out the pages in `listed`, and adds all others to it."""
    top: Entries = []
    chapter = section = top
    for node in github_markdown.parse(repository.read(index)).children:
        if node.tag == "h2":
            chapter = section = []
            top.append({github_markdown.plain_text(node): chapter})
        elif node.tag == "h3":
            section = []
            chapter.append({github_markdown.plain_text(node): section})
        for title, page in _pages(index, node, repository):
            if page in listed:
                continue
            listed.add(page)
            section.append({title: _python_api(repository) if page == python_api.OVERVIEW else staged(page)})
            if page == INTERNALS:
                section.extend(_entries(INTERNALS, repository, listed))
    return top


def _pages(index: str, block: SyntaxTreeNode, repository: Repository) -> Iterator[tuple[str, str]]:
    """Leaves out links to a heading, and to other things than pages."""
    for item in block.walk():
        if item.type == "list_item" and (link := next(github_markdown.links(item), None)):
            page = repository.find(index, unquote(str(link.attrs["href"])))
            if page and page.endswith(".md"):
                yield github_markdown.plain_text(link), page


def _python_api(repository: Repository) -> Entries:
    entries: Entries = [{"Modules and names": python_api.OVERVIEW}]
    entries.extend({module: python_api.page_of(module)} for module in python_api.modules(repository))
    return entries


def _without_empty_sections(entries: Entries) -> Entries:
    return [
        {title: kept}
        for entry in entries
        for title, content in entry.items()
        if (kept := content if isinstance(content, str) else _without_empty_sections(content))
    ]
