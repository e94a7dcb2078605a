"""Rate limits for traffic and log lines that other hosts cause."""

import logging

import trio

Log = logging.Logger | logging.LoggerAdapter[logging.Logger]
"""The logger of a node. An adapter can add fields to its lines."""

PAUSE_S = 10.0
SOURCES_MAX = 256


class RateLimitedLog:
    """Logs at most one line per source every `PAUSE_S` seconds. The next line says how many were omitted."""

    def __init__(self, logger: Log) -> None:
        self._logger = logger
        self._sources: dict[str, tuple[float, int]] = {}  # time of the last line, and lines omitted since; oldest first

    def warning(self, source: str, text: str) -> None:
        """Log `text`, unless `source` had a line recently."""
        now = trio.current_time()
        last, left_out = self._sources.pop(source, (None, 0))
        if last is not None and now - last < PAUSE_S:
            self._sources[source] = (last, left_out + 1)
            return
        if len(self._sources) >= SOURCES_MAX:
            del self._sources[next(iter(self._sources))]
        self._sources[source] = (now, 0)
        more = f" (and {left_out} more like it)" if left_out else ""
        self._logger.warning("%s%s", text, more, extra={"peer": source})


class TokenBucket:
    """Allows `rate` per second, with bursts of up to `burst`."""

    def __init__(self, rate: float, burst: float) -> None:
        self._rate = rate
        self._burst = burst
        self._left = burst
        self._at = trio.current_time()

    def spend(self, amount: float) -> float:
        """Take `amount`, which may exceed `burst`. Returns how many seconds to wait."""
        now = trio.current_time()
        self._left = min(self._burst, self._left + (now - self._at) * self._rate) - amount
        self._at = now
        return max(0.0, -self._left / self._rate)
