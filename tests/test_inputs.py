"""Files, addresses and names as people save and type them (docs/cli.md)."""

import tomllib
from pathlib import Path

import pytest

from ringipam.client.address import daemon_address
from ringipam.errors import RequestError
from ringipam.model.address import address_text, parse_listed
from ringipam.model.config import Config
from ringipam.model.config_file import load_config
from ringipam.model.lease import check_description, check_ids
from ringipam.model.mac import check_mac
from ringipam.model.names import host_named
from ringipam.model.plan import read_plan
from ringipam.model.text import decode, place_in_toml, read_text
from ringipam.node import tls


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-16-le", "utf-16-be", "utf-32"])
@pytest.mark.parametrize("end", ["\n", "\r\n", "\r"])
def test_a_file_means_the_same_however_it_was_saved(encoding: str, end: str) -> None:
    assert decode(f"a\u00a0= 'Büro'{end}\u200bb = 1{end}".encode(encoding), "f") == "a = 'Büro'\nb = 1\n"


def test_what_is_not_text_is_refused_with_file_and_cause(tmp_path: Path) -> None:
    with pytest.raises(RequestError, match=r"cannot read f: line 2 .* save it as UTF-8"):
        decode("a\nBüro".encode("cp1252"), "f")
    with pytest.raises(RequestError, match="line 2 is not text in UTF-8:"):
        decode("a\n".encode("utf-8-sig") + b"\xfc", "f")
    with pytest.raises(RequestError, match="line 2 is not text in UTF-16-LE:"):
        decode("a\nb".encode("utf-16-le")[:-1], "f")
    with pytest.raises(RequestError, match="cannot read f: it is not text"):
        decode(b"PK\3\4\0\0\0\0", "f")
    with (tmp_path / "large").open("wb") as file:
        file.truncate(2 << 30)
    with pytest.raises(RequestError, match="larger than 64 MB"):
        read_text(tmp_path / "large")


def test_configuration_and_token_from_windows(tmp_path: Path) -> None:
    file = tmp_path / "f"
    file.write_bytes('iprange = "10.0.0.0/24 "\r\ninit = "seed=a, b"\r\n'.encode("utf-16"))
    assert str(load_config(file, {}).ranges[0]) == "10.0.0.0/24"
    file.write_bytes('iprange = "10.0.0.0/24"\r\npeer = ["a"]\r\n'.encode("utf-8-sig"))
    with pytest.raises(RequestError, match="f, line 2: unknown setting 'peer': did you mean `peers`"):
        load_config(file, {})
    file.write_bytes("secret\r\n".encode("utf-16"))
    assert daemon_address("http://127.0.0.1:1", token_file=file).token == "secret"


def test_a_password_keeps_its_key(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def presented(data: bytes) -> bytes:
        (tmp_path / "p").write_bytes(data)
        with monkeypatch.context() as patch:  # it takes 0.1 s to derive a key
            patch.setattr("hashlib.scrypt", lambda password, **_: derived_from.append(password) or bytes(32))
            tls.contexts(Config("10.0.0.0/24", password_file=tmp_path / "p", data_dir=tmp_path))
        return derived_from.pop()

    derived_from: list[bytes] = []
    password = "Bü\u00a0\u200bro"
    assert presented(f"{password}\r\n".encode()) == password.encode()
    assert presented(password.encode("utf-8-sig")) == password.encode("utf-8-sig")
    assert presented(password.encode("utf-16")) == password.encode()
    for data in "Büro".encode("latin-1"), "Büro".encode("utf-16-le"), "Büro".encode("utf-16")[:-1], b"a\n\xe4\x02\x9b":
        with pytest.raises(RequestError, match="save it as UTF-8 without a byte order mark"):
            presented(data)


@pytest.mark.parametrize(
    "text", ["02-00-5E-10-00-01", "0200.5e10.0001", "02005E100001", "2:0:5e:10:0:1", " 02 00 5e 10 00 01\u00a0"]
)
def test_a_mac_in_any_spelling(text: str) -> None:
    assert check_mac(text) == "02:00:5e:10:00:01"


@pytest.mark.parametrize("text", ["2005e100001", "02:00:5e:10:00", "01005e100001", "0000.0000.0000", "10.0.0.1", ""])
def test_what_is_no_mac(text: str) -> None:
    with pytest.raises(RequestError):
        check_mac(text)


@pytest.mark.parametrize("text", ["10.0.0.9", " 10.0.0.9\u00a0", "10.0.0.9/24", "\ufeff10.0.0.9/24 "])
def test_an_address_as_it_is_pasted(text: str) -> None:
    assert address_text(parse_listed(text)) == "10.0.0.9"


def test_a_host_in_any_case_and_with_any_domain_unless_that_is_ambiguous() -> None:
    names = ["a", "A", "b", "c.x.org", "d.x.org", "d.y.org", "10"]
    meant = {"A": "A", " B.x.org.": "b", "C": "c.x.org", "D.X": "d.x.org", "c.y.org": "c.y.org", "10.0.0.1": "10.0.0.1"}
    assert {text: host_named(names, text) for text in meant} == meant
    for text in ("d", "a.x.org"):
        with pytest.raises(RequestError, match="name one of them"):
            host_named(names, text)


def test_a_plan_is_stored_in_the_form_that_all_releases_read() -> None:
    pool = {"cidr": " 10.0.0.0/24", "gateway": "10.0.0.1/24", "dns": ["10.0.0.2 "], "description": "Büro\n2"}
    plan = read_plan({"pool": {"p": pool}, "group": {"g": {"addresses": ["10.0.1.1 /24 @ eth0"]}}})

    assert plan.documents() == {
        "group/g": '{"addresses":["10.0.1.1/24@eth0"]}',
        "pool/p": '{"cidr":"10.0.0.0/24","gateway":"10.0.0.1","dns":["10.0.0.2"]}',
    }
    assert plan.descriptions() == {"about/pool/p": '"B\\u00fcro 2"'}


@pytest.mark.parametrize(
    ("last", "said"),
    [
        ("[pool.b]\ncidr = '10.0.1.0/24'\nhost = []", "f, line 5: pool b: unknown field `host`: did you mean `hosts`?"),
        ("[group.g]\ncheck = {htp = ''}", "f, line 4: group g: check: unknown field `htp`: did you mean `http`?"),
        ("[pools.b]", "f, line 3: the address plan: unknown field `pools`: did you mean `pool`?"),
        ("[pool.b]\ncidr = 5", "f, line 4: pool b: cidr: Expected `str`, got `int`"),
    ],
)
def test_a_wrong_key_is_named_with_its_pool_and_line(last: str, said: str) -> None:
    text = f"[pool.a]  # host\ncidr = '10.0.0.0/24'\n{last}"
    with pytest.raises(RequestError) as raised:
        read_plan(tomllib.loads(text))
    keys = raised.value.details["keys"]
    assert isinstance(keys, list)
    assert f"{place_in_toml(text, 'f', keys)}: {raised.value.message}" == said


@pytest.mark.parametrize("text", ["x" * 246, "\x1b[2J", "\U0001f5a8" * 200])
def test_what_is_no_description(text: str) -> None:
    with pytest.raises(RequestError):
        check_description(text)


@pytest.mark.parametrize("ids", [[b"c1"], b"c1", [None], [7], "c1"])
def test_what_is_no_list_of_ids(ids: object) -> None:
    """Such as the output of a command, which `reconcile` would take for the running containers."""
    with pytest.raises(RequestError, match=r"must be (text|a list)"):
        check_ids(ids)
