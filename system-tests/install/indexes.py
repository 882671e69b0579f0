"""Indexes for pip and Cargo on loopback. They serve Concord's packages as PyPI and crates.io would."""

import contextlib
import functools
import hashlib
import json
import shutil
import tarfile
import threading
import tomllib
import urllib.request
from collections.abc import Iterator
from http import HTTPStatus
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

# Where Cargo is sent for the crates of others.
CRATES_IO = "https://index.crates.io"
KINDS = {"dependencies": "normal", "build-dependencies": "build", "dev-dependencies": "dev"}


@functools.cache
def download_url() -> str:
    with urllib.request.urlopen(f"{CRATES_IO}/config.json") as answer:
        return str(json.load(answer)["dl"])


class Handler(SimpleHTTPRequestHandler):
    def do_GET(self) -> None:
        folder, _, rest = self.path.lstrip("/").partition("/")
        if folder not in ("index", "crates") or rest == "config.json" or "/concord-" in self.path:
            super().do_GET()
            return
        upstream = CRATES_IO if folder == "index" else download_url()
        self.send_response(HTTPStatus.FOUND)
        self.send_header("location", f"{upstream}/{rest}")
        self.send_header("content-length", "0")
        self.end_headers()

    def log_message(self, format: str, *args: object) -> None:
        """The clients report what fails."""


@contextlib.contextmanager
def serve(directory: Path) -> Iterator[str]:
    """Gives a URL. Below it, `simple` is the index for pip, and `index` is that for Cargo."""
    with ThreadingHTTPServer(("127.0.0.1", 0), functools.partial(Handler, directory=str(directory))) as server:
        url = f"http://127.0.0.1:{server.server_port}"
        new_file(directory / "index/config.json").write_text(json.dumps({"dl": f"{url}/crates"}))
        threading.Thread(target=server.serve_forever).start()
        try:
            yield url
        finally:
            server.shutdown()


def add_wheel(directory: Path, wheel: Path) -> None:
    project = wheel.name.partition("-")[0].replace("_", "-")
    shutil.copy(wheel, new_file(directory / "simple" / project / wheel.name))


def add_crate(directory: Path, crate: Path) -> None:
    manifest = manifest_of(crate)
    name = manifest["package"]["name"]
    version = manifest["package"]["version"]
    entry = {
        "name": name,
        "vers": version,
        "deps": list(dependencies(manifest)),
        "features": manifest.get("features", {}),
        "links": manifest["package"].get("links"),
        "cksum": hashlib.sha256(crate.read_bytes()).hexdigest(),
    }
    new_file(directory / "index" / name[:2] / name[2:4] / name).write_text(json.dumps(entry))
    shutil.copy(crate, new_file(directory / "crates" / name / version / "download"))


def dependencies(manifest: dict[str, Any]) -> Iterator[dict[str, object]]:
    for target, tables in [(None, manifest), *manifest.get("target", {}).items()]:
        for table, kind in KINDS.items():
            for name, dependency in tables.get(table, {}).items():
                yield {
                    "name": name,
                    "package": dependency.get("package"),
                    "req": dependency["version"],
                    "features": dependency.get("features", []),
                    "optional": dependency.get("optional", False),
                    "default_features": dependency.get("default-features", True),
                    "target": target,
                    "kind": kind,
                }


def manifest_of(crate: Path) -> dict[str, Any]:
    return tomllib.loads(file_of(crate, "Cargo.toml"))


def file_of(crate: Path, name: str) -> str:
    with tarfile.open(crate) as archive:
        file = archive.extractfile(f"{crate.stem}/{name}")
        assert file, name
        return file.read().decode()


def new_file(path: Path) -> Path:
    path.parent.mkdir(parents=True, exist_ok=True)
    return path
