"""Builds small repositories with the real tools, and reads the result."""

import html
import json
import re
import subprocess
from pathlib import Path

import pytest

import navigation
import python_api
from build import build
from repository import Repository, staged

ROOT = Path(__file__).parents[2]

INDEX = """\
# Manual

## Start

- [Jobs](guide/jobs.md): see also [the overview](../README.md)
- [A heading](guide/jobs.md#retry)

## Only text

## Reference

### Interfaces

- [Python API](reference/python-api.md)
- [Jobs again](guide/jobs.md)
- [Files](../deploy)
"""

JOBS = """\
# Jobs

[Up](../../README.md#the-store), [twice](#retry-1), [code](#run_until--stop), [source](../../src/main.rs#L1),
[folder](../../.ci), [files](../../deploy), [elsewhere](https://example.org/gone.md).

## Retry

1. A step:
   ```rust,no_run
   # use hidden::Line;
   #[derive(Debug)]
   struct Shown;
   ```
   - a nested item

## Retry

| a | b |
| --- | --- |
| `x \\| y` | `CONCORD_CLUSTER_FROM_ARCHIVE` |

## `run_until` & stop

```mermaid
flowchart LR

    waiting --> running["runs<br>once"]
```
"""

FILES = {
    ".ci/run": "echo run\n",
    ".ci/secret": "ignored\n",
    ".gitignore": "secret\n",
    "README.md": "# Concord\n\n## The store\n",
    "deploy/README.md": "# Files\n",
    "docs/README.md": INDEX,
    "docs/adr/template.md": "# A decision\n\nIt rejects the zeppelin.\n",
    "docs/guide/jobs.md": JOBS,
    "docs/reference/python-api.md": "# Python API\n\n[`shop`](../../python/src/shop/__init__.py)\n",
    "python/src/shop/__init__.py": '"""A shop."""\n\n\ndef order(cents: int) -> None:\n    """Books a payment."""\n',
    "src/main.rs": "fn main() {}\n",
}


def repository(root, files):
    for path, text in files.items():
        (root / path).parent.mkdir(parents=True, exist_ok=True)
        (root / path).write_text(text)
    subprocess.run(["git", "init", "--quiet", root], check=True)
    return root


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    folder = tmp_path_factory.mktemp("site")
    assert build(repository(folder / "repository", FILES), folder / "site") == []
    return folder / "site"


def article(page):
    return re.search("<article.*</article>", page.read_text(), re.DOTALL)[0]


@pytest.mark.parametrize(
    ("text", "fault"),
    [
        ("[a](gone.md)", "README.md: link to `gone.md`: there is no such file"),
        ("[a](.ci/secret)", "README.md: link to `.ci/secret`: there is no such file"),
        ("[a](#gone)", "index.html: link to `#gone`: the page has no such heading"),
        ("[a](deploy/README.md#gone)", "index.html: link to `deploy/index.html#gone`: the page has no such heading"),
        ("![a](https://example.org/a.png)", "index.html: it loads `https://example.org/a.png` from another host"),
    ],
)
def test_a_fault_fails_the_build_and_leaves_no_site(tmp_path, text, fault):
    root = repository(tmp_path / "repository", FILES | {"README.md": f"{FILES['README.md']}\n{text}\n"})
    assert build(root, tmp_path / "site") == [fault]
    assert not (tmp_path / "site").exists()


def test_a_page_has_the_anchors_lists_and_tables_of_github(site):
    page = article(site / "docs/guide/jobs.html")
    assert re.findall(r'<h2 id="(.*?)"', page) == ["retry", "retry-1", "run_until--stop"]
    assert re.search(r"<ol>.*<pre>.*<ul>.*</ol>", page, re.DOTALL)
    assert "<code>x | y</code>" in page


def test_a_rust_example_is_highlighted_without_its_hidden_lines(site):
    page = article(site / "docs/guide/jobs.html")
    assert '<span class="k">struct</span>' in page
    assert "#[derive(Debug)]" in page
    assert "hidden" not in page


def test_only_a_page_with_a_diagram_loads_mermaid_and_from_the_site_itself(site):
    page = article(site / "docs/guide/jobs.html")
    diagram = re.search('<pre class="mermaid"><code>(.*?)</code>', page, re.DOTALL)[1]
    assert html.unescape(diagram) == 'flowchart LR\n\n    waiting --> running["runs<br>once"]\n'
    assert '<script src="../../assets/mermaid.js">' in page
    # Without this global, the theme fetches Mermaid from another host.
    assert 'globalThis["mermaid"] =' in (site / "assets/mermaid.js").read_text()
    assert "mermaid.js" not in (site / "index.html").read_text()


def test_links_that_leave_the_manual_lead_to_copies(site):
    page = article(site / "docs/guide/jobs.html")
    for target in ["index.html#the-store", "source/src/main.rs.html", "source/dot-ci.html", "deploy/index.html"]:
        assert f'href="../../{target}"' in page
    assert "echo run" in article(site / "source/dot-ci/run.html")
    assert "secret" not in article(site / "source/dot-ci.html")


def test_with_an_address_links_to_sources_lead_there(tmp_path):
    root = repository(tmp_path / "repository", FILES)
    addresses = {"site_url": "https://example.org/manual", "source_url": "https://example.org/blob/v1/"}
    assert build(root, tmp_path / "site", **addresses) == []
    assert 'href="https://example.org/blob/v1/src/main.rs#L1"' in article(tmp_path / "site/docs/guide/jobs.html")
    assert not (tmp_path / "site/source").exists()


def test_the_search_has_the_manual_and_the_api_but_no_decisions_or_sources(site):
    index = json.dumps(json.loads((site / "search.json").read_text()))
    for text in ["a nested item", "Books a payment", "CONCORD_CLUSTER_FROM_ARCHIVE"]:
        assert text in index
    assert "zeppelin" in article(site / "docs/adr/template.html")
    assert "zeppelin" not in index
    assert "echo run" not in index


def test_the_navigation_follows_the_index(tmp_path):
    api = [{"Modules and names": "docs/reference/python-api.md"}, {"shop": python_api.page_of("shop")}]
    assert navigation.read(Repository(repository(tmp_path, FILES))) == [
        {"Overview": "index.md"},
        {"Contents": staged("docs/README.md")},
        {"Start": [{"Jobs": "docs/guide/jobs.md"}]},
        {"Reference": [{"Interfaces": [{"Python API": api}, {"Files": "deploy/index.md"}]}]},
    ]


def test_the_index_of_the_internals_adds_its_pages_to_the_navigation(tmp_path):
    files = {
        "docs/README.md": f"{INDEX}\n## Internals\n\n- [For contributors](internals/README.md)\n",
        "docs/internals/README.md": "# Index\n\n## Formats\n\n- [Log](log-format.md)\n- [Jobs](../guide/jobs.md)\n",
        "docs/internals/log-format.md": "# Log\n",
    }
    assert navigation.read(Repository(repository(tmp_path, FILES | files)))[-1]["Internals"] == [
        {"For contributors": staged("docs/internals/README.md")},
        {"Formats": [{"Log": "docs/internals/log-format.md"}]},
    ]


def test_the_overview_of_the_python_api_has_each_public_module_and_name():
    checkout = Repository(ROOT)
    public = {python_api.module_of_file(path) for path in checkout.files}
    # That package has only submodules.
    assert set(python_api.modules(checkout)) == public - {None, "concord_kv.django"}
    exported = checkout.read("python/src/concord_kv/__init__.py").partition("__all__")[2]
    overview = checkout.read(python_api.OVERVIEW)
    assert [name for name in re.findall(r'"(\w+)"', exported) if f"`{name}`" not in overview] == []
