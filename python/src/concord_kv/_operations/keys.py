"""Single keys and scans."""

import string
from collections.abc import Callable, Iterable, Mapping
from typing import Any
from urllib.parse import quote, urlencode

from .._client import Client
from .._drivers import Operation
from .._errors import Error, NotFound
from .._results import Record, Records
from .._times import Duration, encode_duration
from .._transport.call import Call
from .._transport.messages import Request
from .._values import Fields, check_count, decode_key, decode_value, encode_value, integer, items, text
from .levels import with_level

# Makes the call for a request, as `Client.call` does. Background work adds its scope and its driver.
Caller = Callable[[Request], Call]

_PAGE_RECORDS = 1000
_READ_KEYS_MAX = 500
# The parts of a transaction.
_PUT_KEYS_MAX = 10_000
_PLAIN_CHARACTERS = string.ascii_letters + string.digits + "_.:-"


def path_of(key: str) -> str:
    # /kv/bulk is another route.
    if key == "bulk":
        return "/kv/%62ulk"
    if isinstance(key, str) and key and not key.strip(_PLAIN_CHARACTERS):
        return "/kv/" + key
    if not text(key, "a key"):
        raise Error("invalid_key", "a key must not be empty")
    return "/kv/" + quote(key, safe=":")


def _conditions(mod_revision: int | None, absent: bool = False, present: bool = False) -> str:
    conditions = []
    if mod_revision is not None:
        conditions.append(f"mod_revision={integer(mod_revision, 'mod_revision')}")
    if absent:
        conditions.append("absent")
    if present:
        conditions.append("present")
    return f"?{'&'.join(conditions)}" if conditions else ""


def put_fields(value: object, ttl: Duration | None) -> Fields:
    fields = encode_value(value)
    if ttl is not None:
        fields["ttl"] = encode_duration(ttl)
    return fields


def put_step(key: str, value: object, ttl: Duration | None) -> Fields:
    return {"put": {"key": text(key, "a key"), **put_fields(value, ttl)}}


def decode_record(fields: Fields, age: float | None = None) -> Record:
    expires_at = fields.get("expires_at")
    deadline = expires_at and expires_at / 1000
    return Record(decode_key(fields), decode_value(fields), fields["mod_revision"], deadline, age=age)


async def find(client: Client, key: str, query: str = "") -> Fields | None:
    return await record_of(client.read(path_of(key) + query))


async def record_of(read: Operation[Fields]) -> Fields | None:
    """Runs the read of a key. Returns `None` if that is absent."""
    try:
        return await read
    except NotFound as error:
        # Another program at the endpoint can answer with the same code.
        if "key" not in error.details:
            raise
        return None


async def find_at(caller: Caller, key: str, revision: int | None) -> tuple[Fields | None, int]:
    """Reads at a revision, or at the newest one, and also returns that revision."""
    if revision is not None:
        return await record_of(caller(Request("GET", f"{path_of(key)}?revision={revision}")).run()), revision
    call = caller(Request("GET", path_of(key)))
    found = await record_of(call.run())
    return found, call.response.required_revision()


async def get(client: Client, key: str, default: object, level: str = "") -> Any:
    found = await find(client, key, with_level("", level))
    return default if found is None else decode_value(found)


async def get_many(client: Client, keys: Iterable[str]) -> dict[str, Any]:
    wanted = [text(key, "a key") for key in items(keys, "keys")]
    query = ""

    async def read(part: list[str]) -> Fields:
        nonlocal query
        answer = await client.send(Request("POST", f"/kv/bulk/get{query}", {"keys": part}))
        query = f"?revision={answer['revision']}"
        return answer

    return {key: decode_value(found) for key, found in (await find_many(wanted, read)).items()}


async def find_many(wanted: list[str], read: Callable[[list[str]], Operation[Fields]]) -> dict[str, Fields]:
    """Reads keys in parts, and returns the existing records. A part whose answer is too large is halved."""
    records: dict[str, Fields] = {}
    start, count = 0, _READ_KEYS_MAX
    while part := wanted[start : start + count]:
        try:
            answer = await read(part)
        except Error as error:
            if error.code != "batch_too_large" or len(part) == 1:
                raise
            count = len(part) // 2
            continue
        records.update({key: found for key in part if (found := answer["results"][key])})
        start += len(part)
    return records


async def record(client: Client, key: str, level: str = "") -> Record | None:
    call = client.call(Request("GET", with_level(f"{path_of(key)}?with_ttl", level)))
    found = await record_of(call.run())
    return None if found is None else decode_record(found, call.response.age())


async def put(
    client: Client, key: str, value: object, ttl: Duration | None, mod_revision: int | None, absent: bool, present: bool
) -> int:
    path = path_of(key) + _conditions(mod_revision, absent, present)
    answer = await client.write("PUT", path, put_fields(value, ttl))
    return int(answer["revision"])


async def put_many(client: Client, values: Mapping[str, object], ttl: Duration | None) -> int:
    if not isinstance(values, Mapping):
        raise TypeError(f"the values must be a dict, not {type(values).__name__}")
    check_count(len(values), _PUT_KEYS_MAX, "keys")
    # The route for bulk writes takes only 500 keys.
    answer = await client.write("POST", "/txn", {"success": [put_step(*item, ttl) for item in values.items()]})
    return int(answer["revision"])


async def delete(client: Client, key: str, mod_revision: int | None) -> bool:
    answer = await client.write("DELETE", path_of(key) + _conditions(mod_revision))
    return bool(answer["existed"])


async def increment(client: Client, key: str, delta: int, ttl: Duration | None) -> int:
    body: Fields = {"delta": integer(delta, "delta")}
    if ttl is not None:
        body["initial_ttl"] = encode_duration(ttl)
    answer = await client.write("POST", f"{path_of(key)}/increment", body)
    return int(answer["value"])


def check_limit(limit: int | None) -> None:
    if limit is not None and integer(limit, "limit") < 0:
        raise ValueError("limit must not be negative")


async def scan(client: Client, prefix: str, limit: int | None, revision: int | None = None, level: str = "") -> Records:
    return await read_records(client.call, prefix, limit, revision, level)


async def read_records(caller: Caller, prefix: str, limit: int | None, revision: int | None, level: str) -> Records:
    check_limit(limit)
    page_records = _PAGE_RECORDS if limit is None else min(max(limit, 1), _PAGE_RECORDS)
    path = with_level(f"/kv?with_ttl&limit={page_records}&prefix={quote(text(prefix, 'a prefix'))}", level)
    call = caller(Request("GET", path if revision is None else f"{path}&revision={revision}"))
    page = await call.run()
    # All pages show the revision of the first one.
    age = call.response.age()
    records: list[Record] = []
    while True:
        records.extend(decode_record(item, age) for item in page["items"])
        if page["next_cursor"] is None or (limit is not None and len(records) >= limit):
            return Records(records[:limit], page["revision"], age=age)
        page = await caller(Request("GET", f"{path}&{urlencode({'cursor': page['next_cursor']})}")).run()
