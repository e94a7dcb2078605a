"""A network with `--subnet` gets a warning while other containers can get addresses in that subnet."""

import re
import sys

import pytest
from daemons import until, warnings
from dockerlab import DockerLab, missing, run

pytestmark = pytest.mark.skipif(bool(missing()), reason=f"needs {missing()}")


@pytest.mark.long
def test_the_warning_has_the_command_that_ends_it() -> None:
    with DockerLab(1) as lab:
        (host,) = lab.start()
        host.network("block")
        host.network("gone", "--subnet", "10.40.6.0/24")
        host.network("shared", "--subnet", "10.40.5.0/24")
        until("it warns of both named subnets", lambda: len(warnings(host, "--subnet").splitlines()) == 2, 60)

        host.docker("network", "rm", "gone")
        (warning,) = warnings(host, "--subnet").splitlines()
        assert warning in host.log
        host.stop_ringipam()
        host.start_ringipam()
        until("it warns again after a restart", lambda: warning in warnings(host, "--subnet").splitlines(), 60)

        (command,) = re.findall("`(.*)`", warning)
        ringipam = f'ringipam() {{ {sys.executable} -m ringipam "$@" --socket {host.socket}; }}'
        run("sh", "-ec", f"{ringipam}; {command}")
        until("the warning ends", lambda: not warnings(host, "--subnet"), 60)
