"""What `apply` says before it takes an address out of a group."""

from ringipam.cli.plan import _losses


def test_an_address_that_may_not_be_up_is_not_called_lost() -> None:
    change = {"name": "group/db", "before": {"addresses": ["10.0.0.9/24"]}, "after": None}
    group = {"group": "db", "host": "h2", "problems": {"h2": "alice has 10.0.0.9"}}

    assert _losses([change], [group]) == [
        "db is on h2 with a problem (alice has 10.0.0.9): clients may lose 10.0.0.9/24"
    ]
    assert _losses([change], [group | {"host": "h1"}]) == ["db is up on h1: clients lose 10.0.0.9/24"]
