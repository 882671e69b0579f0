"""Runs Django's own tests for cache backends, on Concord or on Redis. It empties the cache at the URI."""

import argparse
import sys
import unittest
from pathlib import Path

import django
from django.conf import settings
from django.test import TestCase, override_settings
from django.test.runner import DiscoverRunner

# Like Redis, Concord evicts by its own rule, and not by `MAX_ENTRIES`. Django skips the three tests of these caches.
EXCLUDED_CACHES = {"cull", "zero_cull"}
SKIPPED_MAX = 3


def backend_of(uri):
    """Returns the backend, and what its `incr` raises for a value that is no number."""
    if uri.startswith("concord"):
        return "concord_kv.django.cache.Cache", TypeError
    import redis

    return "django.core.cache.backends.redis.RedisCache", redis.ResponseError


def load_tests_for(source, uri):
    sys.path.insert(0, str(source / "tests"))
    settings.configure(
        SECRET_KEY="for tests",
        USE_TZ=False,
        INSTALLED_APPS=["cache"],
        DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}},
        DEFAULT_AUTO_FIELD="django.db.models.AutoField",
    )
    django.setup()
    from cache import tests

    backend, type_error = backend_of(uri)
    caches = tests.caches_setting_for_tests(base={"BACKEND": backend, "LOCATION": uri}, exclude=EXCLUDED_CACHES)

    @override_settings(CACHES=caches)
    class CacheTests(tests.BaseCacheTests, TestCase):
        incr_decr_type_error = type_error

    return unittest.defaultTestLoader.loadTestsFromTestCase(CacheTests)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("source", type=Path, help="the unpacked source package of the installed Django")
    parser.add_argument("uri", help="a URI of Concord, or one of Redis")
    options = parser.parse_args()
    if not (options.source / "tests/cache/tests.py").is_file():
        parser.error(f"{options.source} has no tests/cache/tests.py")
    suite = load_tests_for(options.source.resolve(), options.uri)
    runner = DiscoverRunner(interactive=False)
    runner.setup_test_environment()
    runner.setup_databases()
    result = runner.run_suite(suite)
    skipped = len(result.skipped)
    if not result.wasSuccessful() or skipped > SKIPPED_MAX or result.testsRun <= skipped:
        sys.exit(f"Django's tests for caches have failed: {result.testsRun} ran, and {skipped} of them were skipped")
    print(f"Django's tests for caches: {result.testsRun - skipped} passed, {skipped} skipped")


if __name__ == "__main__":
    main()
