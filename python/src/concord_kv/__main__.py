"""`python -m concord_kv worker MODULE[:HANDLE]` runs the workers of a module until SIGTERM or SIGINT."""

import argparse
import asyncio
import importlib
import logging
import math
import os
import sys
import threading
from typing import NoReturn

from . import Concord, Error, aio
from ._log import log
from ._workers.runner import GRACE_DEFAULT

# For handlers of `atexit`, and for threads that jobs have left.
_EXIT_SECONDS = 3


def _grace(text: str) -> float:
    seconds = float(text)
    if not 0 <= seconds < math.inf:
        raise argparse.ArgumentTypeError("it must be 0 or more seconds")
    return seconds


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog="python -m concord_kv")
    commands = parser.add_subparsers(dest="command", required=True)
    summary = "runs the workers of a module until SIGTERM or SIGINT"
    worker = commands.add_parser("worker", help=summary, description=f"It {summary}.")
    worker.add_argument(
        "target", metavar="MODULE[:HANDLE]", help="such as shop:db; HANDLE is needed if several handles have workers"
    )
    worker.add_argument(
        "--grace",
        type=_grace,
        default=GRACE_DEFAULT,
        metavar="SECONDS",
        help="how long running jobs have to finish before they return to the queue (default: %(default)s)",
    )
    return parser


def _find_handle(target: str, parser: argparse.ArgumentParser) -> Concord | aio.Concord:
    module_name, _, name = target.partition(":")
    if not all(part.isidentifier() for part in module_name.split(".")) or module_name.endswith(".py"):
        parser.error(f"{module_name!r} is not the name of a module, such as shop or shop.jobs")
    try:
        found = vars(importlib.import_module(module_name))
    except ModuleNotFoundError as error:
        # An import inside the module needs its traceback.
        if not f"{module_name}.".startswith(f"{error.name}."):
            raise
        parser.error(f"there is no module {module_name} in {os.getcwd()} or on PYTHONPATH")
    candidates = [found.get(name)] if name else found.values()
    # `isinstance` would evaluate lazy objects, such as those of Django.
    handles: set[Concord | aio.Concord] = {
        one for one in candidates if issubclass(type(one), Concord | aio.Concord) and one and one._runner.handlers
    }
    if not handles:
        parser.error(f"{target} has no handle with a worker: decorate a function with @queue.worker()")
    if len(handles) > 1:
        parser.error(f"{target} has several handles with workers: name one, as in {module_name}:db")
    return handles.pop()


def _run_loop(handle: aio.Concord, grace: float) -> None:
    """`asyncio.run` would wait for a task that ignores its cancellation, and end at the `SystemExit` of any task."""
    pid = os.getpid()
    loop = asyncio.new_event_loop()
    run = loop.create_task(handle.run(grace=grace))
    while True:
        try:
            return loop.run_until_complete(run)
        except SystemExit:
            # Otherwise a job has started that task, and gets the exception when the loop continues.
            if run.done() or os.getpid() != pid:
                raise


def _exit(status: int) -> NoReturn:
    """Python waits for its threads, and one that a job has left may never end."""
    sys.stdout.flush()
    timer = threading.Timer(_EXIT_SECONDS, os._exit, [status])
    timer.daemon = True
    timer.start()
    sys.exit(status)


def main() -> None:
    parser = _parser()
    arguments = parser.parse_args()
    if os.environ.get("DJANGO_SETTINGS_MODULE"):
        import django

        django.setup()
    handle = _find_handle(arguments.target, parser)
    # After the import, so that the application's own configuration comes first.
    if not log.hasHandlers():
        logging.basicConfig(level=logging.INFO, format="%(asctime)s %(levelname)s %(name)s: %(message)s")
    log.info("the workers of %s start", [options.rules.queue for options, _ in handle._runner.handlers])
    try:
        if isinstance(handle, Concord):
            handle.run(grace=arguments.grace)
        else:
            _run_loop(handle, arguments.grace)
    except Error:
        # The worker has logged it.
        _exit(1)
    except Exception:
        log.exception("the workers have failed")
        _exit(1)
    _exit(0)


if __name__ == "__main__":
    main()
