"""The type of a job's value."""

from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from typing_extensions import TypeVar

    # With the default, a plain `Queue` or `Job` is a complete annotation.
    V = TypeVar("V", default=Any)
else:
    from typing import TypeVar

    V = TypeVar("V")
