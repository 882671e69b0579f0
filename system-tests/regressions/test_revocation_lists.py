"""Revocation lists of cfssl, which writes the name of their issuer in its own way. Needs `openssl` and `cfssl`."""

import base64
import contextlib
import http.client
import json
import ssl
import subprocess

import pytest
from processes import PATIENCE, Node, wait_for

NEW_KEY = ["-newkey", "rsa:2048", "-nodes", "-utf8", "-days", "2"]
SERIALS = {"node": 1001, "valid": 1002, "revoked": 1003}
SETTINGS = {
    "CONCORD_HTTP_TLS_CERTIFICATE": "node.pem",
    "CONCORD_HTTP_TLS_KEY": "node.key",
    "CONCORD_HTTP_TLS_CLIENT_CA": "ca.pem",
    "CONCORD_HTTP_TLS_REVOCATIONS": "list.der",
}


def run(*words):
    return subprocess.run(words, check=True, stdout=subprocess.PIPE, timeout=PATIENCE).stdout


def create_certificates(issuer, serials=SERIALS):
    run("openssl", "req", "-x509", *NEW_KEY, "-subj", issuer, "-keyout", "ca.key", "-out", "ca.pem")
    for name, serial in serials.items():
        signature = ["-CA", "ca.pem", "-CAkey", "ca.key", "-set_serial", str(serial)]
        extensions = ["-addext", "basicConstraints=CA:FALSE", "-addext", "subjectAltName=IP:127.0.0.1"]
        files = ["-keyout", f"{name}.key", "-out", f"{name}.pem"]
        run("openssl", "req", "-x509", *NEW_KEY, "-subj", f"/CN={name}", *signature, *extensions, *files)


def can_write(node, client):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.load_verify_locations("ca.pem")
    context.load_cert_chain(f"{client}.pem", f"{client}.key")
    assert node.process.poll() is None
    with contextlib.closing(http.client.HTTPSConnection(node.address, context=context, timeout=PATIENCE)) as connection:
        try:
            connection.request("POST", "/api/v1/kv/visits/increment")
            return connection.getresponse().status == 200
        except OSError:
            return False


@pytest.mark.parametrize(
    "issuer",
    [
        pytest.param("/C=DE/O=Shop/CN=Shop CA/emailAddress=ops@shop.example", id="email"),
        pytest.param("/DC=example/DC=shop/CN=Shop CA", id="domain"),
        pytest.param("/CN=Shop CA/O=Shop", id="order"),
        pytest.param("/O=Müller/CN=Shop CA/emailAddress=ops@shop.example", id="encoding"),
    ],
)
def test_a_list_of_cfssl_revokes_its_certificate_and_no_other(tmp_path, monkeypatch, issuer):
    monkeypatch.chdir(tmp_path)
    create_certificates(issuer)
    (tmp_path / "serials").write_text(f"{SERIALS['revoked']}\n")
    (tmp_path / "list.der").write_bytes(base64.b64decode(run("cfssl", "gencrl", "serials", "ca.pem", "ca.key")))
    with Node(tmp_path / "data", **SETTINGS) as node:
        wait_for(lambda: can_write(node, "valid"))
        assert not can_write(node, "revoked")
        assert can_write(node, "valid")


@pytest.mark.parametrize("offset", [0, 2**150], ids=["counted", "random"])
def test_a_list_of_cfssl_still_applies_when_the_renewed_authority_is_trusted_too(tmp_path, monkeypatch, offset):
    monkeypatch.chdir(tmp_path)
    serials = {name: offset + serial for name, serial in SERIALS.items()}
    create_certificates("/O=Shop/CN=Shop CA/emailAddress=ops@shop.example", serials)
    (tmp_path / "serials").write_text(f"{serials['revoked']}\n")
    (tmp_path / "list.der").write_bytes(base64.b64decode(run("cfssl", "gencrl", "serials", "ca.pem", "ca.key")))
    renewed = json.loads(run("cfssl", "gencert", "-renewca", "-ca", "ca.pem", "-ca-key", "ca.key"))
    with (tmp_path / "ca.pem").open("a") as authorities:
        authorities.write(renewed["cert"])
    with Node(tmp_path / "data", **SETTINGS) as node:
        wait_for(lambda: can_write(node, "valid"))
        assert not can_write(node, "revoked")
