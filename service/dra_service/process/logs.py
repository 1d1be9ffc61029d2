"""Configures structured logging: JSON, or text on a terminal. The levels mean:

debug    details of a single request or event
info     something was changed: pool published, claim prepared, pod evicted, leader elected
warning  something failed and will be retried, or works only in part
error    something failed that an administrator has to fix
"""

from __future__ import annotations

import contextlib
import functools
import logging
import sys
import threading
from typing import Final, Literal

import structlog
import structlog.tracebacks

from dra_core import passwords

LogFormat = Literal["auto", "json", "text"]
LEVELS: Final = {
    "debug": logging.DEBUG,
    "info": logging.INFO,
    "warning": logging.WARNING,
    "error": logging.ERROR,
}

# Tracebacks do not show the values of variables, which may be credentials.
_TRACEBACKS: Final = structlog.processors.ExceptionRenderer(
    structlog.tracebacks.ExceptionDictTransformer(show_locals=False)
)
_CONSOLE: Final = functools.partial(
    structlog.dev.ConsoleRenderer, exception_formatter=structlog.dev.plain_traceback
)


class _Lines:
    """Writes lines to standard error, and ignores errors such as a full disk."""

    def __init__(self, *_: object) -> None:
        self._lock = threading.Lock()

    def msg(self, message: str) -> None:
        with self._lock, contextlib.suppress(OSError, ValueError):
            sys.stderr.write(message + "\n")
            sys.stderr.flush()

    log = debug = info = warn = warning = msg
    fatal = failure = err = error = critical = exception = msg


def configure(level: str, log_format: LogFormat) -> None:
    text = log_format == "text" or (log_format == "auto" and sys.stderr.isatty())
    shared: list[structlog.typing.Processor] = [
        structlog.contextvars.merge_contextvars,
        structlog.processors.add_log_level,
        structlog.processors.TimeStamper(fmt="iso", utc=True),
    ]
    last: list[structlog.typing.Processor] = (
        [_CONSOLE(colors=sys.stderr.isatty())]
        if text
        else [_TRACEBACKS, structlog.processors.JSONRenderer()]
    )
    structlog.configure(
        processors=[*shared, *last],
        wrapper_class=structlog.make_filtering_bound_logger(LEVELS[level]),
        logger_factory=_Lines,
        cache_logger_on_first_use=True,
    )


class _Bridge(logging.Handler):
    """Passes the log records of libraries, such as kopf, to structlog."""

    def emit(self, record: logging.LogRecord) -> None:
        if "OS signals are ignored" in record.getMessage():
            return  # kopf warns about this because it does not run in the main thread
        # kopf logs failed requests as errors although it retries them.
        level = record.levelno if record.exc_info else min(record.levelno, logging.WARNING)
        log = structlog.get_logger(record.name)
        message = passwords.hide_in_text(record.getMessage())
        log.log(level, message, exc_info=record.exc_info or None)


class _VendorBridge(logging.Handler):
    """Passes the log records of a vendor's code to structlog."""

    def emit(self, record: logging.LogRecord) -> None:
        # These log retries that we report ourselves, and at level debug the content of requests.
        if record.name.partition(".")[0] in (
            "grpc",
            "kubernetes",
            "oauthlib",
            "requests_oauthlib",
            "urllib3",
        ):
            return
        level = max((n for n in LEVELS.values() if n <= record.levelno), default=logging.DEBUG)
        try:
            message = record.getMessage()
        except Exception:  # noqa: BLE001 - as in logging, a wrong format must not fail the caller
            message = str(record.msg)
        if record.name.startswith("kopf._"):  # kopf's own messages quote the server's URL
            message = passwords.hide_in_text(message)
        log = structlog.get_logger().bind(logger=record.name)
        if subject := getattr(record, "k8s_ref", None):  # from the logger of a kopf handler
            log = log.bind(object=subject)
        log.log(level, message, exc_info=record.exc_info or None)


def forward_vendor_logs(level: str) -> None:
    """Show what is logged with :mod:`logging`, unless the program has configured that itself."""
    root = logging.getLogger()
    if not root.handlers:
        root.setLevel(LEVELS[level])
        root.addHandler(_VendorBridge())


def forward_library_logs(*names: str) -> None:
    for name in names:
        logger = logging.getLogger(name)
        logger.setLevel(logging.WARNING)
        logger.propagate = False
        logger.handlers = [_Bridge()]
