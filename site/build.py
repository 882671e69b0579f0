"""Builds the manual as a site, with search and the reference of the Python API. Fails on a broken link or anchor."""

import argparse
import json
import os
import shutil
import subprocess
import sys
import tempfile
import tomllib
from pathlib import Path

import diagrams
import links
import navigation
import python_api
from pages import Pages
from repository import Repository

_HERE = Path(__file__).resolve().parent


def build(root: Path, output: Path, *, site_url: str | None = None, source_url: str | None = None) -> list[str]:
    """Returns the faults of the site. If there are none, it writes the site into the new directory `output`."""
    repository = Repository(root)
    with tempfile.TemporaryDirectory(prefix="concord-site-") as name:
        project = Path(name)
        faults = Pages(repository, source_url).write(project / "pages")
        shutil.copytree(_HERE / "assets", project / "pages/assets")
        diagrams.copy_script(project / "pages")
        # JSON is valid YAML.
        (project / "zensical.yml").write_text(json.dumps(_settings(repository, site_url)))
        command = [sys.executable, "-m", "zensical", "build", "--strict", "--config-file", "zensical.yml"]
        if subprocess.run(command, cwd=project, check=False).returncode != 0:
            return [*faults, "Zensical has failed"]
        faults.extend(links.faults(project / "html"))
        if not faults:
            shutil.copytree(project / "html", output)
        return faults


def _settings(repository: Repository, site_url: str | None) -> dict[str, object]:
    settings = tomllib.loads((_HERE / "settings.toml").read_text())
    handler = settings["plugins"]["mkdocstrings"]["handlers"]["python"]
    handler["paths"] = [str(repository.root / python_api.SOURCES)]
    handler["options"]["extensions"] = [str(_HERE / "griffe_extension.py")]
    return dict(settings, docs_dir="pages", site_dir="html", site_url=site_url, nav=navigation.read(repository))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("output", type=Path, help="a directory that does not exist yet")
    output = parser.parse_args().output
    if output.exists():
        parser.error(f"{output} exists: remove it first")
    site_url, source_url = (os.environ.get(name) or None for name in ("XTASK_SITE_URL", "XTASK_SITE_SOURCE_URL"))
    if faults := build(_HERE.parent, output, site_url=site_url, source_url=source_url):
        sys.exit("\n".join(faults))


if __name__ == "__main__":
    main()
