"""The wheels, the Debian package and the image are built, and installed in a clean Debian that runs its own systemd.

All tests are in one file, so that one worker builds everything once. They need apt's archives, Python's index and
conda-forge.
"""

import gzip
import json
import re
import shutil
import subprocess
import sys
import zipfile
from collections.abc import Iterator
from pathlib import Path

import pytest
import yaml

from benchmarks.upgrade import upgrade
from packages import image, python, system
from packages.machine import CLEAN, Machine, add_packages, booted, next_release
from packages.tools import MACHINES, ROOT, VERSION, run, this_architecture

sys.path.insert(0, str(Path(__file__).parent.parent / "runtimes"))

from daemons import until
from engines import Podman
from machine import PLUGINS, missing, powered

CROSS = [name for machine in MACHINES.values() for name in (f"{machine}-linux-gnu-gcc", f"qemu-{machine}")]
LACKING = missing("mmdebstrap", "systemd-nspawn", "podman", "musl-gcc", "cni:ptp", *CROSS)
pytestmark = [
    pytest.mark.long,
    pytest.mark.root,
    pytest.mark.slow,
    pytest.mark.skipif(bool(LACKING), reason=f"needs {LACKING}"),
]

SETUP = "ringipam setup --yes --iprange 10.32.0.0/12"
NETWORK = json.dumps({"cniVersion": "1.0.0", "name": "web", "type": "macvlan", "ipam": {"type": "ringipam"}})
PIP = "/opt/ringipam/bin/pip install --no-compile"
"""A daemon imports a small part of what pip would compile."""
IMPORT_ALL = """
import importlib, pathlib, pkgutil, sys
for module in pkgutil.iter_modules([pathlib.Path(sys.prefix, "lib/python3.15/lib-dynload")]):
    importlib.import_module(module.name)
import openpyxl, pyroute2, ringipam.daemon, ringipam_sim, tqdm, xlrd
print("imported")
"""
"""Loads all compiled modules of Python, each with its libraries, and what ringipam depends on."""
CERTIFY = """
request="openssl req -x509 -newkey ed25519 -noenc"
$request -subj /CN=authority -addext keyUsage=keyCertSign -keyout /root/ca.key -out /root/ca.crt
$request -subj /CN=daemon -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE \\
    -CA /root/ca.crt -CAkey /root/ca.key -keyout /etc/ringipam/api.key -out /etc/ringipam/api.crt
chown ringipam /etc/ringipam/api.*
"""
RELATIVE_LINK = re.compile(r"""(?:\]\(|src="|srcset=")([\w./-]+)[)#"]""")


def build(*arguments: str | Path) -> list[Path]:
    return [Path(line) for line in run(sys.executable, "-m", "packages", *arguments).splitlines()]


@pytest.fixture(scope="module")
def directory(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    directory = tmp_path_factory.mktemp("packages")
    yield directory
    shutil.rmtree(directory)  # nearly a gigabyte


@pytest.fixture(scope="module")
def wheels(directory: Path) -> dict[str, Path]:
    return dict(zip(MACHINES, build("wheels", "--out", directory), strict=True))


@pytest.fixture(scope="module")
def archive(directory: Path) -> Path:
    """The image. Its build leaves the Debian package beside it. test_image_plugins.py builds the static plugins."""
    return build("image", "--plugins", PLUGINS, "--out", directory)[0]


@pytest.fixture(scope="module")
def package(archive: Path) -> Path:
    return archive.with_name(f"ringipam_{VERSION}_{this_architecture()}.deb")


@pytest.fixture(scope="module")
def content(package: Path, directory: Path) -> Path:
    run("dpkg-deb", "--extract", package, directory / "content")
    return directory / "content"


@pytest.fixture(scope="module")
def debian(directory: Path) -> Path:
    """A host with the oldest Debian that the package supports. It has no compiler, and no Python of Debian."""
    system.bootstrap(directory / "base", "bookworm")
    add_packages(directory / "base", "systemd", "git", "iproute2", "iputils-ping", "ca-certificates")
    return directory / "base"


@pytest.fixture(scope="module")
def index(debian: Path, wheels: dict[str, Path]) -> str:
    """Options for a pip without a network. It finds the dependencies, but not ringipam."""
    wheel = wheels[this_architecture()]
    pip = (sys.executable, "-m", "pip", "download", "--only-binary=:all:")
    run(*pip, "--dest", debian / "srv/index", wheel, "hatchling")
    (debian / "srv/index" / wheel.name).unlink()
    return "--no-index --find-links /srv/index"


@pytest.fixture(scope="module")
def debian_with_pip(debian: Path) -> Path:
    """It has the empty virtual environment of docs/install.md, from a Python in /opt."""
    python.unpack(this_architecture(), debian / "opt/python", "/opt/python")
    # Without /proc, the interpreter does not find the libraries beside it.
    in_root = ("unshare", f"--root={debian}", "--mount-proc", *CLEAN)
    run(*in_root, "/opt/python/bin/python3.15", "-m", "venv", "/opt/ringipam")
    return debian


@pytest.fixture
def host(debian: Path, tmp_path: Path) -> Iterator[Machine]:
    with booted(debian, tmp_path) as machine:
        yield machine


@pytest.fixture
def host_with_pip(index: str, debian_with_pip: Path, tmp_path: Path) -> Iterator[Machine]:
    with booted(debian_with_pip, tmp_path) as machine:
        machine.run("ln -s /opt/ringipam/bin/ringipam /usr/local/bin/")
        yield machine


def service(host: Machine, *properties: str) -> list[str]:
    return [host.run(f"systemctl show --value --property {name} ringipam") for name in properties]


def address_by_cni(host: Machine, container: str) -> str:
    variables = f"CNI_COMMAND=ADD CNI_CONTAINERID={container} CNI_IFNAME=eth0 CNI_NETNS=/proc/1/ns/net CNI_PATH=/"
    result = host.run(f"ringipam cni install >&2; echo '{NETWORK}' | {variables} /opt/cni/bin/ringipam")
    address: str = json.loads(result)["ips"][0]["address"]
    return address


def is_in_range(address: str) -> bool:
    return address.startswith("10.") and address.endswith("/12")


@pytest.mark.parametrize("architecture", MACHINES)
def test_a_wheel_has_a_program_for_the_machines_that_it_names(
    wheels: dict[str, Path], architecture: str, tmp_path: Path
) -> None:
    machine = MACHINES[architecture]
    assert wheels[architecture].name.endswith(f"-py3-none-manylinux_2_17_{machine}.musllinux_1_1_{machine}.whl")
    with zipfile.ZipFile(wheels[architecture]) as content:
        program = Path(content.extract("ringipam/runtimes/cni/program/ringipam", tmp_path))
    program.chmod(0o755)
    emulator = [] if architecture == this_architecture() else [str(shutil.which(f"qemu-{machine}"))]

    env = {"CNI_COMMAND": "VERSION", "RINGIPAM_SOCKET": str(tmp_path / "s")}
    done = subprocess.run([*emulator, program], env=env, input=b"{}", capture_output=True, check=True)

    assert "1.1.0" in json.loads(done.stdout)["supportedVersions"]


def test_no_file_of_the_package_names_the_directory_that_conda_has_built_it_for(content: Path) -> None:
    files = [path for path in content.rglob("*") if path.is_file(follow_symlinks=False)]

    assert any(path.name == "libcrypto.so.3" for path in files)
    assert [path for path in files if b"_placehold_" in path.read_bytes()] == []


def test_the_package_has_the_licences_of_python_and_its_libraries(content: Path) -> None:
    licences = content / "usr/lib/ringipam/unpacked/licenses"
    licensed = {path.parent.name.partition("-")[0] for path in licences.glob("*/*")}

    assert licensed == {"python", "openssl", "libexpat", "libzlib", "libffi", "libmpdec"}
    assert "/usr/lib/ringipam/unpacked/licenses" in (content / "usr/share/doc/ringipam/copyright").read_text()


def test_the_package_has_the_manual_with_all_that_its_pages_link_to(content: Path) -> None:
    documents = content / "usr/share/doc/ringipam"
    pages = list(documents.rglob("*.md"))
    targets = {page.parent / link for page in pages for link in RELATIVE_LINK.findall(page.read_text())}

    assert {page.relative_to(documents) for page in pages} >= {
        page.relative_to(ROOT) for page in ROOT.glob("docs/**/*.md")
    }
    assert {".md", ".png"} <= {target.suffix for target in targets}
    assert [target for target in targets if not target.exists()] == []
    assert "### `POST /v1/leases`" in (documents / "docs/http-reference.md").read_text()
    assert "### `Client.allocate`" in (documents / "docs/python.md").read_text()
    assert "### `allocate`" in (documents / "docs/cli.md").read_text()
    man_page = gzip.decompress((content / "usr/share/man/man1/ringipam.1.gz").read_bytes())
    assert b"/usr/share/doc/ringipam/docs/index.md" in man_page


@pytest.mark.feature("setup")
def test_the_package_from_its_installation_to_its_purge(host: Machine, package: Path, tmp_path: Path) -> None:
    older, newer = host.receive(package), host.receive(next_release(package, tmp_path))

    # It is installed, and nothing runs yet.
    assert "ringipam setup" in host.run(f"apt-get install -y {older}")
    assert service(host, "ActiveState", "UnitFileState") == ["inactive", "disabled"]
    assert host.run("stat -c '%U:%G %a' /etc/ringipam /var/lib/ringipam") == "root:ringipam 750\nringipam:ringipam 700"
    for page in "ringipam", "ringipam-launch":
        assert rb"\-\-iprange" in gzip.decompress(host.path(f"/usr/share/man/man1/{page}.1.gz").read_bytes())
    complete = "set +e; . /usr/share/bash-completion/completions/ringipam; COMP_WORDS=(ringipam launch --data)"
    assert host.run(f"{complete}; COMP_CWORD=2; _shtab_ringipam; echo $COMPREPLY") == "--data-dir"

    assert not host.path("/usr/bin/python3").exists()
    assert host.run(f"/usr/lib/ringipam/bin/python -I -c '{IMPORT_ALL}'") == "imported"

    host.run(SETUP)
    assert service(host, "ActiveState", "UnitFileState", "User") == ["active", "enabled", "ringipam"]
    assert not host.path("/etc/systemd/system/ringipam.service").exists(), "it would hide the units of later packages"
    address = host.run("ringipam allocate c1")
    assert is_in_range(address)
    assert is_in_range(address_by_cni(host, "c2"))
    leases = host.run("ringipam list")

    # While dpkg replaces its files, the daemon runs on, and all that Python reads is of the older release.
    [daemon] = service(host, "MainPID")
    host.run(f"dpkg --unpack {newer}")
    assert service(host, "MainPID") == [daemon]
    assert host.run("ringipam --version") == f"ringipam {VERSION}"
    copy = host.run("cat /usr/lib/ringipam/current.pth")
    mapped = host.run(f"grep /usr/lib/ringipam /proc/{daemon}/maps")
    assert f"{copy}/bin/python3.15" in mapped
    assert f"{copy}/lib/libssl.so.3" in mapped
    assert "(deleted)" not in mapped
    for place in host.run("/usr/lib/ringipam/bin/python -I -c 'import sys; print(*sys.path)'").split():
        assert place.startswith(f"{copy}/")

    upgrade(host, newer)
    assert service(host, "MainPID") != [daemon]
    assert host.run("ringipam --version") == f"ringipam {VERSION}.1"
    assert host.run("ringipam list") == leases
    imports = host.run("/usr/lib/ringipam/bin/python -I -B -v -c 'import ringipam.daemon' 2>&1")
    loaded = re.findall(r"(?m)^# code object from (.*)", imports)
    assert {Path(path.strip("'")).suffix for path in loaded} == {".pyc"}

    # A daemon runs on if the new version would refuse its password file.
    [daemon] = service(host, "MainPID")
    host.run("cp /etc/ringipam/password /root")
    host.path("/etc/ringipam/password").write_text("Büro im Süden\n", "latin-1")
    assert "save it as UTF-8 without a byte order mark" in host.run("dpkg-reconfigure ringipam 2>&1")
    assert service(host, "MainPID") == [daemon]
    host.run("cp /root/password /etc/ringipam; systemctl restart ringipam")

    # Where the administrator forbids restarts, the package says that one is due, and keeps the daemon's files.
    [daemon] = service(host, "MainPID")
    host.run(r"printf '#!/bin/sh\nexit 101\n' | install /dev/stdin /usr/sbin/policy-rc.d")
    assert "still runs an earlier version" in host.run(f"dpkg --install {newer} 2>&1; rm /usr/sbin/policy-rc.d")
    assert service(host, "MainPID") == [daemon]
    assert host.run("ls -d /usr/lib/ringipam/copies/*/ | wc -l") == "2", "the others are deleted"

    host.run("apt-get remove -y ringipam")
    assert service(host, "ActiveState") == ["inactive"]
    assert not host.path("/usr/lib/ringipam").exists()
    host.run(f"apt-get install -y {older}")
    assert host.run("ringipam list") == leases

    host.run("apt-get purge -y ringipam")
    assert service(host, "ActiveState") == ["inactive"]
    assert host.run("find /etc /usr /var/lib -name '*ringipam*' ! -path '/etc/cni/*'") == ""


@pytest.mark.feature("setup")
def test_a_client_trusts_an_authority_once_the_system_does(host: Machine, package: Path) -> None:
    host.run(f"apt-get install -y {host.receive(package)}; {SETUP}; {CERTIFY}")
    with host.path("/etc/ringipam/ringipam.toml").open("a") as config:
        config.write('http = "127.0.0.1:6784"\n')
        config.write('http_cert = "/etc/ringipam/api.crt"\nhttp_key = "/etc/ringipam/api.key"\n')
    host.run("systemctl restart ringipam")
    allocate = "ringipam allocate c1 --socket https://127.0.0.1:6784"
    assert "certificate" in host.run(f"! {allocate} 2>&1")

    host.run("cp /root/ca.crt /usr/local/share/ca-certificates; update-ca-certificates")

    assert is_in_range(host.run(allocate))


@pytest.mark.feature("setup")
@pytest.mark.feature("virtual")
def test_a_check_that_looks_for_a_process_passes_with_the_drop_in_that_groups_names(
    host: Machine, package: Path
) -> None:
    host.run(f"apt-get install -y {host.receive(package)}; {SETUP}")
    with host.path("/etc/ringipam/ringipam.toml").open("a") as config:
        config.write("[commands]\nalive = \"sh -c 'kill -0 $(pidof systemd-journald)'\"\n")
    plan = '[group.web]\naddresses = ["203.0.113.9/32@lo"]\ncheck = { command = "alive", rise = 1 }\n'
    host.path("/root/plan.toml").write_text(plan)
    host.run("systemctl restart ringipam; ringipam apply /root/plan.toml --yes")

    advice = until("the advice", lambda: re.search("add the lines (.*), and", host.run("ringipam groups")), 30)
    assert "cannot see or signal the processes of other users" in host.run("ringipam groups")
    drop_in = host.path("/etc/systemd/system/ringipam.service.d/override.conf")
    drop_in.parent.mkdir()
    drop_in.write_text("\n".join(re.findall("`(.*?)`", advice[1])))
    host.run("systemctl daemon-reload; systemctl restart ringipam")

    until("the group is up", lambda: json.loads(host.run("ringipam groups --json"))["groups"][0]["host"], 30)


@pytest.mark.feature("setup")
def test_the_wheel_leads_to_an_address(host_with_pip: Machine, index: str, wheels: dict[str, Path]) -> None:
    host = host_with_pip

    host.run(f"{PIP} {index} {host.receive(wheels[this_architecture()])}; {SETUP}")

    assert service(host, "ActiveState", "UnitFileState", "User") == ["active", "enabled", "ringipam"]
    assert is_in_range(address_by_cni(host, "c1"))


@pytest.mark.feature("setup", "guests")
def test_a_root_client_connects_a_guest_of_both_families_through_the_service(host: Machine, package: Path) -> None:
    host.run(f"apt-get install -y {host.receive(package)}; {SETUP} --iprange fd00:32::/64")
    connect = """
import ringipam
with ringipam.Client() as client:
    leases = client.allocate_all("web", ["10.32.0.0/12", "fd00:32::/64"])
    client.connect_guest(leases, netns="web")
    print(*(lease.address for lease in leases))
"""

    addresses = host.run(f"ip netns add web; /usr/lib/ringipam/bin/python -c '{connect}'").split()

    assert service(host, "ActiveState", "User") == ["active", "ringipam"]
    assert len(addresses) == 2
    for address in addresses:
        assert " 1 received" in host.run(f"ping -c1 -w10 {address}")
    assert "ringipam-6783-guests" in host.run("nft list tables")
    assert "vethr" not in host.run("ringipam release web; ip link")


@pytest.mark.feature("setup")
def test_a_git_url_leads_to_an_address_without_a_compiler(host_with_pip: Machine, index: str) -> None:
    host = host_with_pip
    source = host.path("/srv/source")
    for name in ("ringipam", "ringipam_sim", "sim"):
        shutil.copytree(ROOT / name, source / name, ignore=shutil.ignore_patterns("__pycache__"))
    for name in (".gitignore", "pyproject.toml", "hatch_build.py", "README.md", "LICENSE"):
        shutil.copy(ROOT / name, source)
    host.run("cd /srv/source; git init; git add .; git -c user.name=test -c user.email=test@localhost commit -m all")

    host.run(f"{PIP} {index} git+file:///srv/source; rm -r /srv/source; {SETUP}")

    assert is_in_range(host.run("ringipam allocate c1"))


def test_the_image_runs_the_daemon_with_the_rights_of_the_daemonset(archive: Path, tmp_path: Path) -> None:
    manifest = (ROOT / "docs/examples/ringipam-daemonset.yaml").read_text()
    assert f"image: {image.NAME}\n" in manifest
    with powered(tmp_path, 1, "10.32.0.0/12") as site:
        podman = Podman(site.machines[0])
        podman.prepare()
        podman("load", "--input", str(archive))
        rights = ("--read-only", "--cap-drop=ALL", "--cap-add=NET_ADMIN,NET_RAW", "--volume=data:/var/lib/ringipam")
        launch = ("launch", "--iprange", "10.32.0.0/12", "--routes", "direct")
        podman("run", "--detach", *podman.options("daemon", "host"), *rights, image.NAME, *launch)

        address = until("an address", lambda: podman("exec", "daemon", "ringipam", "allocate", "c1", check=False), 60)

        assert is_in_range(address)
        assert podman("exec", "daemon", "find", "/etc/apt", "-name", "sources.list", "-o", "-name", "*mmdebstrap") == ""
        nft = re.search(r"v(\d+)\.(\d+)\.(\d+)", podman("exec", "daemon", "nft", "--version"))
        assert tuple(map(int, nft.groups())) >= (1, 1, 2), "an older nft crashes beside the named sets of a newer one"

        pod = list(yaml.safe_load_all(manifest))[-1]["spec"]["template"]["spec"]
        mounts = ("--volume=/opt/cni/bin:/host/opt/cni/bin", "--volume=/etc/cni/net.d:/host/etc/cni/net.d")
        podman("run", *podman.options("install", "host"), *mounts, image.NAME, *pod["initContainers"][0]["args"])

        assert site.machines[0].run("ls", "/opt/cni/bin").split() == ["loopback", "portmap", "ptp", "ringipam"]
    shutil.rmtree(site.machines[0].disk)
