"""The logger of the package. The text of an exception can come from anybody, so it stays text in a traceback."""

import logging
import traceback


def _printable(text: str) -> str:
    return "".join(letter if letter.isprintable() or letter == "\n" else repr(letter)[1:-1] for letter in text)


def _format(error: BaseException) -> str:
    """Marks the further lines of a message, so that they cannot pass for records of their own."""
    parts = []
    for part in traceback.format_exception(error):
        is_message = not part[:1].isspace()
        parts.append(part.rstrip("\n").replace("\n", "\n    | ") + "\n" if is_message else part)
    return _printable("".join(parts)).rstrip("\n")


def _add_traceback(record: logging.LogRecord) -> bool:
    """A formatter uses this text, and an error tracker still gets the exception."""
    if record.exc_info and record.exc_info[1] is not None:
        record.exc_text = _format(record.exc_info[1])
    return True


log = logging.getLogger("concord_kv")
log.addFilter(_add_traceback)
