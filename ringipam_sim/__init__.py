"""The simulator of ringipam, for your own tests: hosts, a network and a clock in one thread (docs/simulate.md)."""

# Nothing is imported here, as `ringipam-sim` cannot take care of Ctrl-C before this file has run.
TYPE_CHECKING = False

__all__ = ["Cluster", "Host", "Violation"]

if TYPE_CHECKING:
    from ringipam_sim._names import Cluster, Host, Violation
else:

    def __getattr__(name: str) -> object:
        if name not in __all__:
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        from ringipam_sim import _names

        return getattr(_names, name)


def __dir__() -> list[str]:
    return sorted({*globals(), *__all__})
