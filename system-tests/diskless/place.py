"""What the place must offer, and what it may reveal."""

import base64
import pathlib
import secrets
import urllib.request

from checked_load import wait

from .fleet import EXIT_TIMEOUT_S, SERVER, Fleet, Instance

KINDS = {".backup", ".changes", ".index"}
KEYS, VALUE_BYTES = 4, 256 << 10
# The index gets a file for each 8 MiB of replaced values.
VERSIONS = 10


def refusal(fleet: Fleet) -> str:
    """A server that ignores the conditions of writes gets no cluster."""
    for instance in fleet.start(fleet.mix(2)):
        code = instance.process.wait(EXIT_TIMEOUT_S)
        assert code != 0 and "If-None-Match" in instance.log(), f"{instance} has exited with {code}"
    assert not (names := fleet.bucket.names(fleet.prefix)), f"the instances have left files: {names}"
    return "each instance exits and names the reason"


def transfer(server: Instance, key: str, value: bytes | None = None) -> bytes:
    """Writes a value as plain bytes, or reads it."""
    headers = {"content-type": "application/octet-stream", "accept": "application/octet-stream"}
    url = f"http://{server.address}/api/v1/kv/{key}"
    sent = urllib.request.Request(url, value, headers, method="PUT" if value else "GET")
    with urllib.request.urlopen(sent, timeout=30) as answer:
        return answer.read()


def fill(fleet: Fleet) -> tuple[dict[str, bytes], list[bytes]]:
    """Leaves a backup, an archive and its index in the place. Returns the last values, and a piece of each value."""
    (server,) = fleet.grow(1)
    values, pieces = {f"secret-{secrets.token_hex(12)}": b"" for _ in range(KEYS)}, []
    for key in list(values) * VERSIONS:
        # Random bytes do not compress, so a search finds them in a plain file.
        values[key] = secrets.token_bytes(VALUE_BYTES)
        pieces.append(values[key][1000:1024])
        transfer(server, key, values[key])
    fleet.command("--endpoints", server.address, "--timeout", "60s", "backup", "create")
    wait("a file of the index", lambda: any(name.endswith(".index") for name in fleet.bucket.names(fleet.prefix)))
    fleet.stop_all()
    return values, pieces


def search(fleet: Fleet, pieces: list[bytes]) -> set[str]:
    """Returns the endings of the objects that have one of the pieces in their name or content."""
    objects = {name: name.encode() + fleet.bucket.read(name) for name in fleet.bucket.names(fleet.prefix)}
    assert KINDS <= {pathlib.PurePath(name).suffix for name in objects}, f"a kind of file is missing: {list(objects)}"
    return {pathlib.PurePath(name).suffix for name, data in objects.items() if any(one in data for one in pieces)}


def encryption(plain: Fleet, encrypted: Fleet) -> str:
    """The search finds keys and values in each kind of plain file, and nothing in the encrypted place."""
    values, pieces = fill(plain)
    for what, wanted in (("keys", [key.encode() for key in values]), ("values", pieces)):
        assert (found := search(plain, wanted)) >= KINDS, f"without encryption, the search finds {what} only in {found}"

    encrypted.encrypt()
    values, pieces = fill(encrypted)
    key_file = pathlib.Path(encrypted.settings["CONCORD_BACKUP_ENCRYPTION_KEY_FILE"])
    line = key_file.read_bytes().splitlines()[-1]
    wanted = [*pieces, *(key.encode() for key in values), line, base64.b64decode(line)]
    assert not (found := search(encrypted, wanted)), f"encrypted files reveal data: {found}"

    # An instance with another key neither serves nor keeps the next one from continuing.
    other = str(encrypted.work / "other-key")
    encrypted.command("backup", "new-key", other)
    settings = encrypted.settings | {"CONCORD_BACKUP_ENCRYPTION_KEY_FILE": other}
    stranger = encrypted.launch(encrypted.prepare(SERVER, settings))
    stranger.await_reason("key")
    encrypted.stop([stranger])

    (server,) = encrypted.grow(1)
    assert all(transfer(server, key) == value for key, value in values.items()), "a value has changed"
    encrypted.stop_all()
    return f"no key and no value in {len(encrypted.bucket.names(encrypted.prefix))} objects"
