"""The flag `--idempotency-key` takes any text that HTTP takes."""

import pytest
from test_scripts import attempt, concord


@pytest.mark.parametrize("key", ["rechnung-müller-7", "請求書 7"], ids=["latin", "japanese"])
def test_a_command_whose_key_has_letters_beyond_ascii_writes_once(node, remote, key):
    put = ["--endpoints", node.url, "put", "--idempotency-key", key, "a", "1"]
    concord(*put)
    first = remote.record("a")
    concord(*put)
    assert first is not None and remote.record("a") == first


def test_a_key_with_a_line_break_is_refused(node, remote):
    assert attempt("--endpoints", node.url, "put", "--idempotency-key", "a\nb", "a", "1").returncode == 2
    assert remote.record("a") is None
