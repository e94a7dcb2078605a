"""The defaults of callbacks, until wiring.py or a feature assigns them. Without the feature, its default stays."""


def do_nothing() -> None:
    pass


def never(*_: object) -> bool:
    return False


def no_peers() -> list[str]:
    return []


def no_text() -> str:
    return ""
