"""A handle resolves its paths once, and uses renewed certificates and token files."""

import datetime
import itertools
import os
import secrets
import subprocess

import pytest
import trustme
from processes import PATIENCE, Node, background, finished, wait_for
from relay import LOSE, rejection

import concord_kv
from concord_kv import aio

UNAUTHORIZED = rejection(401, "unauthorized", retryable=False)


def issue(authority, file, **options):
    """Replaces the file by a new certificate with its key."""
    written = file.with_suffix(".new")
    authority.issue_cert("localhost", **options).private_key_and_cert_chain_pem.write_to_path(written)
    written.chmod(0o600)
    written.replace(file)


@pytest.fixture
def authority(tmp_path):
    authority = trustme.CA()
    authority.cert_pem.write_to_path(tmp_path / "ca.pem")
    return authority


@pytest.fixture
def secured(tmp_path, authority):
    """A node that needs a client certificate."""
    certificate = authority.issue_cert("localhost")
    certificate.cert_chain_pems[0].write_to_path(tmp_path / "cert.pem")
    certificate.private_key_pem.write_to_path(tmp_path / "key.pem")
    (tmp_path / "key.pem").chmod(0o600)
    with Node(
        tmp_path / "node",
        CONCORD_HTTP_TLS_CERTIFICATE=tmp_path / "cert.pem",
        CONCORD_HTTP_TLS_KEY=tmp_path / "key.pem",
        CONCORD_HTTP_TLS_CLIENT_CA=tmp_path / "ca.pem",
    ) as node:
        node.url = node.url.replace("http://127.0.0.1", "https://localhost")
        issue(authority, tmp_path / "other.pem")
        with connect(node, tmp_path / "other.pem", tmp_path / "ca.pem") as node.db:
            node.db.get("wait for the start")
            yield node


def connect(node, client_cert, ca_cert):
    return concord_kv.connect(node.url, timeout=PATIENCE, ca_cert=ca_cert, client_cert=client_cert)


def test_a_watch_reports_its_expired_certificate_and_continues_with_the_renewed_one(
    secured, authority, tmp_path, monkeypatch, caplog
):
    expiry = datetime.datetime.now(datetime.timezone.utc) + datetime.timedelta(seconds=8)
    issue(authority, tmp_path / "client.pem", not_after=expiry)
    monkeypatch.chdir(tmp_path)
    with connect(secured, "client.pem", "ca.pem") as db, db.watch("key") as events:
        monkeypatch.chdir("/")
        event = background(next, events)
        wait_for(lambda: "the watch of 'key' waits for the store" in caplog.text)
        secured.db.put("key", 1)
        issue(authority, tmp_path / "client.pem")
        assert event.result(PATIENCE).value == 1
        assert db.increment("key") == 2


def test_a_half_replaced_certificate_leaves_the_last_one_in_use(secured, authority, tmp_path, caplog):
    issue(authority, tmp_path / "client.pem")
    with connect(secured, tmp_path / "client.pem", tmp_path / "ca.pem") as db:
        (tmp_path / "client.pem").write_text("-----BEGIN")
        assert db.increment("key") == 1
    assert caplog.text.count("keeps its last certificates") == 1


@pytest.mark.parametrize("module", [concord_kv, aio], ids=["blocking", "asyncio"])
def test_a_rotated_token_is_read_from_its_file(module, tmp_path, monkeypatch):
    root = f"sk_concord_{secrets.token_urlsafe(32)}"
    with Node(tmp_path / "node", CONCORD_AUTH_MODE="on", CONCORD_ROOT_TOKEN=root) as node:
        wait_for(node.is_ready)

        def concord(*arguments):
            variables = {**os.environ, "CONCORD_TOKEN": root, "CONCORD_ENDPOINTS": node.url}
            return subprocess.check_output(["concord", *arguments], env=variables, text=True, timeout=PATIENCE)

        concord("tenant", "create", "shop")
        file = tmp_path / "token"
        file.write_text(concord("token", "create", "--name", "shop", "--role", "tenant_shop"))
        monkeypatch.chdir(tmp_path)
        db = module.connect(node.url, token_file="token", timeout=PATIENCE)
        with monkeypatch.context() as variables:
            variables.setenv("CONCORD_ENDPOINTS", node.url)
            variables.setenv("CONCORD_TOKEN_FILE", "token")
            watching = concord_kv.from_env()
        monkeypatch.chdir("/")
        assert finished(db.increment("shop:n")) == 1
        with watching, watching.watch("shop:n") as events, watching.lock("shop#report", ttl=PATIENCE) as guard:
            event = background(next, events)
            file.write_text(concord("token", "rotate", "shop", "--grace", "2s"))
            with concord_kv.connect(node.url, token_file=file, timeout=PATIENCE) as fresh:
                old = concord_kv.connect(node.url, db._client.settings.endpoints[0].token_file.token)
                wait_for(lambda: is_rejected(old))
                assert finished(db.increment("shop:n")) == fresh.get("shop:n") == 2
            assert event.result(PATIENCE).value == 2
            guard.put("shop:done", True)
        concord("token", "revoke", "shop")
        assert is_rejected(db)


def is_rejected(db):
    try:
        finished(db.get("shop:n"))
    except concord_kv.Error as error:
        return error.code == "unauthorized"
    return False


def test_a_write_that_may_have_arrived_is_not_repeated_with_another_token(relay, remote, tmp_path):
    file = tmp_path / "token"
    file.write_text("old")
    db = concord_kv.connect(relay.url, token_file=file, timeout=PATIENCE)
    file.write_text("new")
    relay.faults = iter([LOSE, UNAUTHORIZED])
    with pytest.raises(concord_kv.OutcomeUnknown):
        db.increment("n")
    assert db.increment("n") == 2
    assert [headers["authorization"] for headers in relay.writes] == ["Bearer old", "Bearer old", "Bearer new"]


def test_an_emptied_token_file_leaves_the_last_token_in_use(relay, tmp_path):
    file = tmp_path / "token"
    file.write_text("old\n")
    db = concord_kv.connect(relay.url, token_file=file, timeout=PATIENCE)
    file.write_text("")
    relay.faults = itertools.repeat(UNAUTHORIZED)
    with pytest.raises(concord_kv.Error, match="unauthorized"):
        db.put("n", 1)
    assert [headers["authorization"] for headers in relay.writes] == ["Bearer old"]


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16-le", "utf-16-be"])
def test_a_token_file_is_read_as_the_command_line_reads_it(relay, tmp_path, encoding):
    file = tmp_path / "token"
    texts = ["abc\r\n", "\ufeffabc\r\n", '"abc"\n', "\ufeff' \"abc\"'", "\u200b\u201cabc\u201d\u00a0"]
    for saved in [text if encoding == "utf-8" else f"\ufeff{text}" for text in texts]:
        file.write_bytes(saved.encode(encoding))
        with concord_kv.connect(relay.url, token_file=file, timeout=PATIENCE) as db:
            db.put("n", 1)
    assert [headers["authorization"] for headers in relay.writes] == ["Bearer abc"] * len(texts)


@pytest.mark.parametrize("encoding", ["utf-16-le", "utf-16-be", "utf-32", "latin-1"])
def test_a_token_file_in_another_encoding_is_named(tmp_path, encoding):
    file = tmp_path / "token"
    file.write_bytes(("secret\xa0" if encoding == "latin-1" else "secret").encode(encoding))
    with pytest.raises(concord_kv.OpenError, match=r"byte order mark.*save it as UTF-8"):
        concord_kv.connect("localhost:1", token_file=file)


WRONG_TOKENS = [None, b"", b" \n", b'""', b"secret secret", b"secret\xff", b"secret" * 5000]
WRONG_TOKENS += ["secret".encode("utf-16")[:-1], "secret".encode("utf-32")]


@pytest.mark.parametrize("content", WRONG_TOKENS, ids=range(len(WRONG_TOKENS)))
def test_a_wrong_token_file_fails_at_once_and_is_not_quoted(tmp_path, content):
    file = tmp_path / "token"
    if content is not None:
        file.write_bytes(content)
    with pytest.raises(concord_kv.OpenError, match="token file") as caught:
        concord_kv.connect("localhost:1", token_file=file)
    assert "secret" not in str(caught.value)
    with pytest.raises(ValueError, match="either"):
        concord_kv.connect("localhost:1", "token", token_file=file)


def test_a_relative_directory_stays_the_same_after_a_change_of_the_working_directory(db, directory, monkeypatch):
    monkeypatch.chdir(directory.parent)
    with concord_kv.open(directory.name, timeout=PATIENCE) as relative:
        (directory.parent / "elsewhere").mkdir()
        monkeypatch.chdir("elsewhere")
        relative.put("key", 1)
    assert db.get("key") == 1 and os.listdir() == []
