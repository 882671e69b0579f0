"""The reference of the Python API.

The overview links to the source of each public module. On the site, such a link leads to a page that mkdocstrings makes
from the module.
"""

import re

import github_markdown
from repository import Repository

OVERVIEW = "docs/reference/python-api.md"
SOURCES = "python/src"

_PAGES = OVERVIEW.removesuffix(".md") + "/"
_INTERFACES = ("concord_kv", "concord_kv.aio")


def modules(repository: Repository) -> list[str]:
    """Returns the public modules that the overview links to, in its order."""
    links = github_markdown.links(github_markdown.parse(repository.read(OVERVIEW)))
    files = (repository.find(OVERVIEW, str(link.attrs["href"]).partition("#")[0]) for link in links)
    return list(dict.fromkeys(module for path in files if path and (module := module_of_file(path))))


def module_of_file(path: str) -> str | None:
    """Returns the name of the module in a file, if it is public."""
    found = re.fullmatch(rf"{SOURCES}((?:/[a-z]\w*)+)(?:/__init__)?\.py", path)
    return found[1][1:].replace("/", ".") if found else None


def directive(module: str) -> str:
    """Returns the text that makes mkdocstrings describe a module."""
    # The fields of results need no docstring. An adapter's members without one are documented by its framework.
    shows_all = module in _INTERFACES
    return f"::: {module}\n    options:\n      show_if_no_docstring: {shows_all}\n"


def page_of(module: str) -> str:
    return f"{_PAGES}{module}.md"


def module_of_page(path: str) -> str | None:
    return path.removeprefix(_PAGES).removesuffix(".md") if path.startswith(_PAGES) else None
