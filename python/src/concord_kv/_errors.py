"""The exceptions. Each error says whether its request may have written anything."""

from typing import Any

from ._times import Duration, seconds


class Error(Exception):
    """An error of the store or of the way to it. `code` and the names in `details` are stable, the text is not."""

    def __init__(self, code: str, message: str, details: dict[str, Any] | None = None) -> None:
        # The details can contain a stored value, so they stay out of `repr`.
        super().__init__(code, message)
        self.code = code
        self.message = message
        self.details = details or {}

    @property
    def retryable(self) -> bool:
        """Whether the same call may succeed later, and is safe to repeat."""
        return bool(self.details.get("retryable", isinstance(self, Unavailable)))

    @property
    def may_have_written(self) -> bool:
        """Whether the call may have changed the store."""
        return isinstance(self, OutcomeUnknown)

    def __str__(self) -> str:
        return f"{self.code}: {self.message}"


class NotFound(Error):
    """The job or schedule does not exist."""


class Compacted(Error):
    """The history no longer has the revision. Scan again, and watch from there."""


class Unavailable(Error):
    """The store could not serve the call in time. Nothing was written."""


class OutcomeUnknown(Error):
    """The answer to a write was lost. The write was applied once or not at all, and may still be applied."""


class OpenError(Error):
    """The store cannot be opened. The text has the cause and the remedy."""


class ConditionFailed(Error):
    """A condition did not hold. Nothing was written."""


class Busy(ConditionFailed):
    """Another client held the lock, or led the election, until `wait` had passed."""


class Lost(ConditionFailed):
    """The lock, leadership, job or registration is no longer held."""


class Snooze(Exception):
    """Raise this in a job to run it again after a pause. The attempt does not count.

    Args:
        after: The pause. A negative one, as from `deadline - now`, counts as 0.
    """

    def __init__(self, after: Duration) -> None:
        super().__init__(after)
        self.after = max(seconds(after), 0)


Wait = Snooze
"""Another name of `Snooze`."""


class GiveUp(Exception):
    """Raise this in a job to make it a dead job at once, with this text as its error."""


# Tracebacks show the names that programs import.
for _public in (Error, *Error.__subclasses__(), *ConditionFailed.__subclasses__(), Snooze, GiveUp):
    _public.__module__ = "concord_kv"

_CLASSES: dict[str, type[Error]] = {
    "not_found": NotFound,
    "lease_not_found": NotFound,
    "compacted": Compacted,
    "condition_failed": ConditionFailed,
}


def outdated(message: str, details: dict[str, Any] | None = None) -> Error:
    """Returns the error for a node that is too old for a request. Another node may serve it."""
    return Error("unsupported", message, {**(details or {}), "outdated": True})


def is_outdated(failure: Exception) -> bool:
    return isinstance(failure, Error) and "outdated" in failure.details


def is_throttled(failure: Exception) -> bool:
    """Whether the server is in order, and asks for fewer requests."""
    return isinstance(failure, Error) and failure.code in ("overloaded", "rate_limited")


def is_forgotten(failure: Exception) -> bool:
    """Whether the write id is too old for the store, so that no retry with it can succeed."""
    return isinstance(failure, Error) and failure.details.get("reason") == "forgotten"


def retry_after(failure: Exception) -> float:
    """Returns the pause for which the server has asked, in seconds."""
    return float(failure.details.get("retry_after_ms", 0)) / 1000 if isinstance(failure, Error) else 0


def from_server(code: str, message: str, details: dict[str, Any]) -> Error:
    """Returns the exception for an error of the HTTP API."""
    if details.get("may_have_written"):
        return OutcomeUnknown(code, message, details)
    if details.get("retryable") or code == "storage_failed":
        return Unavailable(code, message, details)
    # An unknown path says nothing about the key in it.
    if code == "not_found" and "path" in details:
        return outdated(f"{message}; check the endpoint's path, or upgrade the server", details)
    if code == "condition_failed" and "claim" in details:
        return Lost(code, message, details)
    return _CLASSES.get(code, Error)(code, message, details)
