"""The kernel allows names of interfaces that are not UTF-8."""

from pathlib import Path

from ringipam.runtimes.cni.netns import Kernel


def test_a_name_that_is_not_utf_8_hides_no_address_of_a_container(tmp_path: Path) -> None:
    task = tmp_path / "4514/task/4514"
    for directory in ("ns", "net"):
        (task / directory).mkdir(parents=True)
    (task / "ns/net").touch()
    (task / "net/if_inet6").write_bytes(b"fd" + b"0" * 29 + b"7 02 40 00 80     b\xfcro\n")
    kernel = Kernel(tmp_path)

    assert kernel.addresses_in(kernel.at(str(task / "ns/net"))) == {"fd00::7"}
