"""Runs the tests of `limits` for strategies, and those of Django for sessions, with the adapters. `run` starts it."""

import importlib.metadata
import subprocess
import sys
import tarfile
from pathlib import Path

# Replaces the storages of their tests.
LIMITS_CONFTEST = """
import pytest
from limits.storage import storage_from_string
from tests import utils

import concord_kv.limits

for name in ["all_storage", "moving_window_storage", "sliding_window_counter_storage"]:
    for prefix, uri in [("", URI), ("async_", "async+" + URI)]:
        setattr(utils, prefix + name, pytest.mark.parametrize("uri, args, fixture", [(uri, {}, None)], ids=["concord"]))


@pytest.fixture(autouse=True)
def empty_storage():
    storage = storage_from_string(URI)
    storage.reset()
    yield
"""

DJANGO_TEST = """
import django
from django.conf import settings
from django.test import SimpleTestCase

settings.configure(
    SECRET_KEY="for tests",
    USE_TZ=False,
    INSTALLED_APPS=["django.contrib.sessions", "sessions_tests"],
    SESSION_ENGINE="concord_kv.django.sessions",
    SESSION_CONCORD_URI=URI,
)
django.setup()

from concord_kv.django.sessions import SessionStore
from sessions_tests import tests


class Sessions(tests.SessionTestsMixin, SimpleTestCase):
    backend = SessionStore


class Middleware(SimpleTestCase):
    pass


# Their class is a TestCase, which needs a database. One test names the SQL engine, and one queries its table.
tests.DatabaseSession = SessionStore
for name, member in vars(tests.SessionMiddlewareTests).items():
    if not name.startswith("_") and name != "test_empty_session_saved":
        setattr(Middleware, name, member)
"""


def fetch(package, folder):
    """Unpacks a folder from the source of the installed version, and returns the top directory."""
    version = importlib.metadata.version(package)
    download = ["download", "--quiet", "--no-deps", "--no-binary", package, f"{package}=={version}"]
    subprocess.run([sys.executable, "-m", "pip", *download], check=True)
    top = f"{package}-{version}"
    with tarfile.open(f"{top}.tar.gz") as archive:
        archive.extractall(members=[one for one in archive if one.name.startswith(f"{top}/{folder}/")], filter="data")
    return Path(top)


def main():
    uri = f"concord://{Path('data').resolve()}"
    django = fetch("django", "tests/sessions_tests") / "tests"
    (django / "with_concord.py").write_text(f"URI = {uri!r}\n{DJANGO_TEST}")
    subprocess.run([sys.executable, "-m", "unittest", "with_concord"], cwd=django, check=True)

    limits = fetch("limits", "tests")
    (limits / "tests/conftest.py").write_text(f"URI = {uri!r}\n{LIMITS_CONFTEST}")
    options = ["--quiet", "--tb=short", "--disable-warnings", "--no-success-flaky-report"]
    files = ["tests/test_strategy.py", "tests/aio/test_strategy.py"]
    subprocess.run([sys.executable, "-m", "pytest", *options, *files], cwd=limits, check=True)


if __name__ == "__main__":
    main()
