"""Writes metrics in the text format 0.0.4 of Prometheus.

The library prometheus_client would do that too. But it loads an HTTP server and client, which take 4 MiB.
"""

from collections.abc import Iterable, Iterator, Mapping
from typing import Literal, NamedTuple, Self

CONTENT_TYPE = "text/plain; version=0.0.4; charset=utf-8"

ESCAPED_IN_HELP = str.maketrans({"\\": r"\\", "\n": r"\n"})
ESCAPED_IN_LABELS = ESCAPED_IN_HELP | str.maketrans({'"': r"\""})


class Sample(NamedTuple):
    name: str
    labels: Mapping[str, str]
    value: float

    def line(self) -> str:
        pairs = [f'{key}="{text.translate(ESCAPED_IN_LABELS)}"' for key, text in sorted(self.labels.items())]
        labels = "{" + ",".join(pairs) + "}" if pairs else ""
        return f"{self.name}{labels} {float(self.value)}\n"


class Metric:
    """All samples of one name. The name of a counter ends with `_total`."""

    def __init__(self, name: str, about: str, kind: Literal["gauge", "counter", "histogram"] = "gauge") -> None:
        self._name = name
        self._about = about
        self._kind = kind
        self.samples: list[Sample] = []

    def add(self, value: float, suffix: str = "", /, **labels: str) -> Self:
        """Add a sample. Those of a histogram have a suffix."""
        self.samples.append(Sample(self._name + suffix, labels, value))
        return self

    def lines(self) -> Iterator[str]:
        yield f"# HELP {self._name} {self._about.translate(ESCAPED_IN_HELP)}\n"
        yield f"# TYPE {self._name} {self._kind}\n"
        yield from map(Sample.line, self.samples)


def page(metrics: Iterable[Metric]) -> bytes:
    return "".join(line for metric in metrics for line in metric.lines()).encode()
