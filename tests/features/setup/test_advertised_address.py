"""`setup --advertise` takes only what another host could dial."""

import pytest

from ringipam.errors import RequestError
from ringipam.features.setup.cli import check_advertised


@pytest.mark.parametrize(
    "text", ["203.0.113.12", "203.0.113.12:7000", "[2001:db8::1]:7000", "host2", "2.example.test."]
)
def test_an_address_or_a_name_is_accepted(text: str) -> None:
    check_advertised(text)


@pytest.mark.parametrize(
    "text", ["203.0.113.12/24", "203.0.113.300", "203.0.113", "0.0.0.0", "::", "127.0.0.1", ":7000"]
)
def test_an_impossible_address_is_refused(text: str) -> None:
    with pytest.raises(RequestError):
        check_advertised(text)
