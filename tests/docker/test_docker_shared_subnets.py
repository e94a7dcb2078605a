"""A network with `--subnet` gets a warning while other containers can get addresses in that subnet."""

from __future__ import annotations

import re
import sys

import pytest
from dockerlab import DockerLab, Host, missing, run, speak, until

pytestmark = pytest.mark.skipif(bool(missing()), reason=f"needs {missing()}")


def warnings(host: Host) -> list[str]:
    return [one for one in speak(str(host.socket), "GET", "/v1/status")[1]["warnings"] if "--subnet" in one]


def test_the_warning_has_the_command_that_ends_it() -> None:
    with DockerLab(1) as lab:
        (host,) = lab.start()
        host.network("block")
        host.network("gone", "--subnet", "10.40.6.0/24")
        host.network("shared", "--subnet", "10.40.5.0/24")
        until("it warns of both named subnets", lambda: len(warnings(host)) == 2)

        host.docker("network", "rm", "gone")
        (warning,) = warnings(host)
        assert warning in host.log
        host.stop_ringipam()
        host.start_ringipam()
        until("it warns again after a restart", lambda: warning in warnings(host))

        (command,) = re.findall("`(.*)`", warning)
        ringipam = f'ringipam() {{ {sys.executable} -m ringipam "$@" --socket {host.socket}; }}'
        run("sh", "-ec", f"{ringipam}; {command}")
        until("the warning ends", lambda: not warnings(host))
