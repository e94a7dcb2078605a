"""The log of ringipam. Its lines are also the events of a host, whatever a program has set up in `logging`."""

import logging
from collections.abc import Callable, MutableMapping
from contextvars import ContextVar
from typing import Any, override

Recorder = Callable[[logging.LogRecord], object]

recorder: ContextVar[Recorder | None] = ContextVar("recorder", default=None)
"""Gets the lines of a host that runs in a program, before the program's level drops most of them."""


class Logger(logging.LoggerAdapter[logging.Logger]):
    @override
    def process(self, msg: Any, kwargs: MutableMapping[str, Any]) -> tuple[Any, MutableMapping[str, Any]]:
        return msg, kwargs

    @override
    def log(self, level: int, msg: object, *args: object, **kwargs: Any) -> None:
        record = recorder.get()
        if record is not None and level >= logging.INFO:
            record(self.logger.makeRecord(self.name, level, "", 0, msg, args, None, extra=kwargs.get("extra")))
        self.logger.log(level, msg, *args, stacklevel=2, **kwargs)


def get_logger(name: str = "ringipam") -> Logger:
    return Logger(logging.getLogger(name))  # noqa: TID251
