"""The files of the repository, and the page of the site that shows each one."""

import posixpath
import subprocess
from pathlib import Path


class Repository:
    """Has the files that git knows or would add. So an ignored file, such as a secret, never enters the site.

    All paths are relative to the top, with forward slashes.
    """

    def __init__(self, root: Path) -> None:
        command = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
        listing = subprocess.check_output(command, cwd=root, encoding="utf-8")
        self.root = root
        self.files = {path for path in listing.split("\0") if (root / path).is_file()}

    def read(self, path: str) -> str:
        return (self.root / path).read_text(encoding="utf-8", errors="replace")

    def entries(self, folder: str) -> list[str]:
        """Returns the names in a folder. Those of folders end with a slash."""
        below = (path.removeprefix(f"{folder}/") for path in self.files if path.startswith(f"{folder}/"))
        return sorted({"".join(path.partition("/")[:2]) for path in below})

    def find(self, page: str, link: str) -> str | None:
        """Returns the file or folder that a link in a page names. As on GitHub, a README stands for its folder."""
        path = posixpath.normpath(posixpath.join(posixpath.dirname(page), link)) if link else page
        readme = posixpath.normpath(f"{path}/README.md")
        if readme in self.files:
            return readme
        return path if path in self.files or self.entries(path) else None


def is_image(path: str) -> bool:
    return path.endswith((".gif", ".jpg", ".png", ".svg"))


def staged(path: str) -> str:
    """Returns the path under which Zensical gets a file or folder. A page of the manual keeps its path."""
    if is_image(path):
        return path
    if path.endswith(".md"):
        folder, name = posixpath.split(path)
        return posixpath.join(folder, "index.md" if name == "README.md" else name)
    # Zensical and many web servers leave out names that start with a dot.
    return f"source/{path}.md".replace("/.", "/dot-")


def address(page: str, target: str) -> str:
    """Returns the relative URL from one file or folder of the repository to another one."""
    path = posixpath.relpath(staged(target), posixpath.dirname(staged(page)) or ".")
    return f"{path.removesuffix('.md')}.html" if path.endswith(".md") else path
