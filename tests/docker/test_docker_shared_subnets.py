"""Other containers get no addresses in the `--subnet` of a network, as they could not reach that network."""

from ipaddress import ip_interface, ip_network

import pytest
from daemons import answer, warnings
from dockerlab import DockerLab, missing
from ways import foreign

pytestmark = pytest.mark.skipif(bool(missing()), reason=f"needs {missing()}")

NAMED = "10.32.0.0/24"


@pytest.mark.long
def test_a_named_subnet_serves_only_its_network_also_after_a_restart() -> None:
    with DockerLab(1) as lab:
        (host,) = lab.start()
        host.network("named", "--subnet", NAMED)

        def check(holder: str) -> None:
            assert foreign(host) == {NAMED: "subnet"}
            assert ip_interface(answer(host, "POST", f"/ip/{holder}")).ip not in ip_network(NAMED)
            assert ip_interface(host.container(holder, "named")).ip in ip_network(NAMED)
            assert warnings(host, NAMED) == ""

        check("before")
        host.stop_ringipam()
        host.start_ringipam()
        check("after")
