"""Rounds whole numbers up. Addresses are too large for the floating-point numbers of `math.ceil`."""


def divide_rounding_up(number: int, divisor: int) -> int:
    return (number + divisor - 1) // divisor


def round_up(number: int, size: int) -> int:
    """Return the first multiple of `size` that is not less than `number`."""
    return (number + size - 1) // size * size
