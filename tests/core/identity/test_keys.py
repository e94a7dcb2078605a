"""The keys of `meta` are declared once, and last as long as they say."""

import re
import sys
from itertools import permutations
from pathlib import Path

import pytest
from support.two_rings import two_rings
from support.verbs import answer

import ringipam
from ringipam import features
from ringipam.api.cluster import Connect, Rejoin
from ringipam.api.leases import Allocate
from ringipam.core import keys
from ringipam.core.durable import PutMeta
from ringipam.core.keys import Key, Keys, Lifetime

DECLARED = [one for one in vars(keys).values() if isinstance(one, Key | Keys)]
ROOT = Path(ringipam.__file__).parent


def test_no_key_can_be_taken_for_another():
    features.rules()
    modules = [module for name, module in sys.modules.items() if name.startswith("ringipam.features.")]
    found = (one for module in modules for one in vars(module).values() if isinstance(one, Key | Keys))

    for one, other in permutations({*DECLARED, *found}, 2):
        assert not (other.name.startswith(one.name) if isinstance(one, Keys) else other.name == one.name)


def test_no_rule_writes_a_key_that_is_not_declared():
    files = (*(ROOT / "core").rglob("*.py"), *(ROOT / "features").rglob("*.py"))
    writers = {path.name for path in files if re.search(r"(?<![.\w])(Put|Drop)Meta\((?!keys\.)", path.read_text())}

    assert writers == {"durable.py", "effects.py"}


@pytest.mark.parametrize("changes_ring", [False, True])
def test_a_new_peer_keeps_exactly_the_keys_that_outlive_the_change(changes_ring):
    world, _ = two_rings()
    lease = answer(world, "h1", Allocate("a", None, 5_000)).lease
    former = "h1.00000000aaaa"
    values = {
        keys.SOUGHT: {former: [1, "", []]},
        keys.NEEDS_NO_REPLICA: ["h1.00000000bbbb"],
        keys.RECONCILED.of("0" * 16): True,
        keys.AFTER_REBOOT.of(former): [1, "", [], {}, []],
        keys.LEFT_BEHIND: {"h1.00000000cccc": [1, "", []]},
        keys.HAD_DHCP: [[1, 2]],
        keys.DISPLACED.of("1" * 16): {**lease.as_json(), "lease": "1" * 16, "id": "b"},
        keys.BROUGHT: [{**lease.as_json(), "lease": "2" * 16, "id": "user:c", "class": "user"}],
        keys.PASSED_OVER.of("10.9.0.0/24"): lease.lease,
        keys.FORGOTTEN: ["h9:6783"],
    }
    lasting = {one.name for one in DECLARED if one.lifetime is not Lifetime.PEER}
    assert all(any(key.name.startswith(name) for key in values) for name in lasting)
    if not changes_ring:
        values[keys.FENCED] = "for the test"
    host = world.hosts["h1"]
    world.crash("h1")
    for key, value in values.items():
        host.disk.durable.apply(PutMeta(key.name, key.encoding.write(value)))
    world.restart("h1")
    if changes_ring:
        answer(world, "h1", Connect("h4:6783"))
    world.run_for(3_000)

    request = world.ask("h1", Rejoin())
    assert world.run_until(lambda: keys.FORMERLY.is_in(host.disk.durable.meta), 10_000), request.answer

    kept = {key.name for key in values if key.is_in(host.disk.durable.meta)}
    outliving = {Lifetime.HOST} if changes_ring else {Lifetime.HOST, Lifetime.RING}
    assert kept == {key.name for key in values if key.lifetime in outliving}
