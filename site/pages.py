"""Writes the input of Zensical: the manual, all that its links lead to, and a page for each Python module."""

import json
import posixpath
import shutil
from pathlib import Path
from urllib.parse import quote, unquote, urlsplit

import diagrams
import github_markdown
import python_api
from repository import Repository, address, is_image, staged

# Decisions repeat the terms of the manual, and would push its pages out of the first results.
_NOT_SEARCHED = ("docs/adr/", "source/")


class Pages:
    """With a `source_url`, links to files other than pages and images lead there. Otherwise the site shows the file."""

    def __init__(self, repository: Repository, source_url: str | None) -> None:
        self._repository = repository
        self._source_url = source_url
        self._wanted = {"README.md"} | {
            path for path in repository.files if path.startswith("docs/") and path.endswith(".md")
        }
        self._faults: list[str] = []

    def write(self, folder: Path) -> list[str]:
        """Writes all pages, and returns a message for each link to a missing file."""
        written: set[str] = set()
        while paths := sorted(self._wanted - written):
            for path in paths:
                self._write(path, folder / staged(path))
            written.update(paths)
        return self._faults

    def _write(self, path: str, output: Path) -> None:
        output.parent.mkdir(parents=True, exist_ok=True)
        if is_image(path):
            shutil.copyfile(self._repository.root / path, output)
            return
        settings: dict[str, object] = {"search": {"exclude": staged(path).startswith(_NOT_SEARCHED)}}
        if module := python_api.module_of_page(path):
            content = python_api.directive(module)
        elif path.endswith(".md"):
            content = diagrams.with_script(path, self._render(path, self._repository.read(path)))
        else:
            settings["title"] = path
            content = self._source(path)
        output.write_text(f"---\n{json.dumps(settings)}\n---\n\n{content}", encoding="utf-8")

    def _source(self, path: str) -> str:
        title = f"# `{path}`\n\n"
        if path in self._repository.files:
            language = posixpath.basename(path).rpartition(".")[2]
            return title + github_markdown.code_block(self._repository.read(path), language.replace("yml", "yaml"))
        # Links to the folders in it would bring the whole repository into the site.
        folder = quote(posixpath.basename(path))
        items = [
            f"- `{name}`" if name.endswith("/") else f"- [`{name}`]({folder}/{quote(name)})"
            for name in self._repository.entries(path)
        ]
        return self._render(path, title + "\n".join(items))

    def _render(self, page: str, text: str) -> str:
        return github_markdown.render(text, lambda link: self._rewrite(page, link))

    def _rewrite(self, page: str, link: str) -> str:
        url = urlsplit(link)
        if url.scheme or url.netloc or not url.path:
            return link
        target = self._repository.find(page, unquote(url.path))
        if target is None:
            self._faults.append(f"{page}: link to `{link}`: there is no such file")
            return "#"
        if page == python_api.OVERVIEW and (module := python_api.module_of_file(target)):
            target = python_api.page_of(module)
        anchor = f"#{url.fragment}" if url.fragment else ""
        if not target.endswith(".md") and not is_image(target):
            if self._source_url:
                return f"{self._source_url.rstrip('/')}/{quote(target)}{anchor}"
            # The copy has no anchors for its lines.
            anchor = ""
        self._wanted.add(target)
        return quote(address(page, target)) + anchor
