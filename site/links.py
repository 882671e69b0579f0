"""Checks the finished HTML, and so also the navigation and the Python API. Links to other sites are not followed."""

import posixpath
from collections.abc import Iterator
from html.parser import HTMLParser
from pathlib import Path
from urllib.parse import unquote, urlsplit

# A server returns it for any path, so its links are absolute.
_ERROR_PAGE = "404.html"


class _Page(HTMLParser):
    def __init__(self, file: Path) -> None:
        super().__init__()
        self.anchors = {""}
        self.links: set[str] = set()
        # What a browser loads with the page.
        self.resources: set[str] = set()
        self.feed(file.read_text(encoding="utf-8"))

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        values = {name: value for name, value in attrs if value}
        self.anchors.add(values.get("id", ""))
        if target := values.get("href") or values.get("src"):
            is_link = tag == "a" or values.get("rel") == "canonical"
            (self.links if is_link else self.resources).add(target)


def faults(site: Path) -> Iterator[str]:
    """Yields a message for each missing file or anchor, and for each resource on another host."""
    files = {file.relative_to(site).as_posix() for file in site.rglob("*") if file.is_file()}
    pages = {path: _Page(site / path) for path in sorted(files - {_ERROR_PAGE}) if path.endswith(".html")}
    for path, page in pages.items():
        for link in sorted(page.links | page.resources):
            url = urlsplit(link)
            if url.scheme or url.netloc:
                if url.netloc and link in page.resources:
                    yield f"{path}: it loads `{link}` from another host"
                continue
            target = _resolve(path, unquote(url.path), files)
            if target is None:
                yield f"{path}: link to `{link}`: there is no such file"
            elif target in pages and unquote(url.fragment) not in pages[target].anchors:
                yield f"{path}: link to `{link}`: the page has no such heading"


def _resolve(page: str, link: str, files: set[str]) -> str | None:
    path = posixpath.join(posixpath.dirname(page), link) if link else page
    candidates = map(posixpath.normpath, (path, posixpath.join(path, "index.html")))
    return next((candidate for candidate in candidates if candidate in files), None)
