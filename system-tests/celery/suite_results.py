"""The results of one suite on one store. Each test has a file, whose first line is `passed`, `failed` or `skipped`."""

import hashlib
import re


class Results:
    def __init__(self, directory):
        self.directory = directory
        directory.mkdir(parents=True, exist_ok=True)

    def path(self, test):
        name = re.sub(r"\W+", "-", test.rpartition("::")[2])[:120]
        return self.directory / f"{name}.{hashlib.sha256(test.encode()).hexdigest()[:8]}.txt"

    def write(self, test, outcome, details):
        self.path(test).write_text(f"{outcome}\n{test}\n{details}\n", errors="replace")

    def outcome(self, test):
        path = self.path(test)
        return path.read_text().partition("\n")[0] if path.exists() else None

    def set_aside(self, test):
        """Keeps the report of a failure, so that a test that passes later can still be examined."""
        path = self.path(test)
        path.replace(path.with_suffix(".earlier"))

    def has_failed_earlier(self, test):
        return self.path(test).with_suffix(".earlier").exists()

    def forget(self, test):
        self.path(test).unlink(missing_ok=True)
        self.path(test).with_suffix(".earlier").unlink(missing_ok=True)
