"""The stored form of a message. docs/reference/celery.md describes it."""

import base64
from datetime import datetime, timezone
from typing import Any

from kombu import Message
from kombu.exceptions import DecodeError
from kombu.utils import json

from .._values import Fields

FORMAT = 1
# The property of a redelivered message that names the key of its start.
START_PROPERTY = "concord_start"
# The property by which the process of a task can end the claim of its job.
CLAIM_PROPERTY = "concord_claim"
# The due time of a delivered job. Near the limit of the store, a task that is sent with it goes before that time.
DUE_PROPERTY = "concord_due"


def encode(message: Fields, exchange: str, routing_key: str) -> Fields:
    """A redelivery changes only fields of a fixed size, so it fits into a full store."""
    body = message["body"]
    content = {**message, "exchange": exchange, "routing_key": routing_key}
    if not isinstance(body, str):
        content.update(body=base64.b64encode(body).decode(), is_base64=True)
    return {"format": FORMAT, "redelivered": False, "lost_starts": 0, "message": json.dumps(content)}


def is_envelope(value: object) -> bool:
    return (
        isinstance(value, dict)
        and value.get("format") == FORMAT
        and isinstance(value.get("message"), str)
        and isinstance(value.get("lost_starts"), int)
    )


def is_of_later_release(value: object) -> bool:
    return isinstance(value, dict) and "message" in value and type(n := value.get("format")) is int and n > FORMAT


def decode(value: Any, channel: object, tag: int) -> Message:
    """A message that cannot be read carries its error, which kombu passes to `on_decode_error`."""
    try:
        return _decode(value, channel, tag)
    # kombu's reader of JSON calls the decoders that an application has registered.
    except Exception as cause:
        message = Message(repr(value), tag, channel=channel)
        error = DecodeError(f"the value is no message of kombu: {type(cause).__name__}")
        message.errors.append((DecodeError, error, None))
        return message


def _decode(value: Any, channel: object, tag: int) -> Message:
    if not is_envelope(value):
        raise TypeError
    content = json.loads(value["message"])
    properties = dict(content["properties"])
    # They belong to one delivery, but `celery migrate` copies all properties.
    for name in (START_PROPERTY, CLAIM_PROPERTY, DUE_PROPERTY):
        properties.pop(name, None)
    delivery_info = {
        "exchange": str(content["exchange"]),
        "routing_key": str(content["routing_key"]),
        "redelivered": bool(value["redelivered"]),
    }
    body = base64.b64decode(content["body"]) if content.get("is_base64") else content["body"].encode()
    return Message(
        body,
        tag,
        content["content-type"],
        content["content-encoding"],
        delivery_info,
        properties,
        dict(content["headers"]),
        channel=channel,
    )


def task_id(headers: Fields) -> str | None:
    """Returns `None` for a message that is no task of Celery's protocol 2."""
    return str(headers["id"]) if "task" in headers and headers.get("id") else None


def due_time(headers: Fields) -> float | None:
    """Returns the `eta` of a task. As for Celery's worker, a time without a zone is in UTC."""
    eta = headers.get("eta")
    if not isinstance(eta, str):
        return None
    try:
        due = datetime.fromisoformat(eta.replace("Z", "+00:00"))
        return (due if due.tzinfo else due.replace(tzinfo=timezone.utc)).timestamp()
    except (ValueError, OverflowError):
        # The worker reports it.
        return None
