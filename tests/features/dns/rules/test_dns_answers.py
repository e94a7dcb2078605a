"""What the server answers, and what it passes on."""

import random

import dns.flags
import dns.message
import dns.rcode
import dns.rrset
import pytest

from ringipam.features.dns.answers import Answers, NoAnswer
from ringipam.features.dns.wire import Reply, failure, has_loopback, is_query, with_brief_denial
from ringipam.model.address import parse_address, parse_cidr


class Known:
    is_complete = True
    records = (
        ("web", parse_address("10.32.0.7")),
        ("web", parse_address("fd00::7")),
        ("example.org", parse_address("10.32.0.8")),
        *(("many", parse_address(f"10.32.1.{number}")) for number in range(100)),
    )

    def addresses(self, name: str) -> list[int]:
        return [address for one, address in self.records if one == name]

    def is_hidden(self, name: str) -> bool:
        return name == "restarting"

    def name(self, address: int) -> str:
        return next((name for name, one in self.records if one == address), "")

    def has_below(self, name: str) -> bool:
        return any(one.endswith(f".{name}") for one, _ in self.records)


class Starting(Known):
    is_complete = False


KNOWN = Known()


@pytest.fixture
def answers() -> Answers:
    found = Answers("ringipam.internal")
    found.ranges = parse_cidr("10.32.0.0/12"), parse_cidr("fd00::/48")
    return found


def answered(answers: Answers, query: bytes, seen: Known | None = KNOWN):
    found = answers.to(query, seen, over_tcp=False)
    if isinstance(found, NoAnswer):
        return found
    return dns.message.from_wire(found.to(query) if isinstance(found, Reply) else found)


def ask(answers: Answers, name: str, kind: str = "A", seen: Known | None = KNOWN, **options):
    return answered(answers, dns.message.make_query(name, kind, **options).to_wire(), seen)


@pytest.mark.parametrize(
    ("name", "kind", "code", "records"),
    [
        ("WEB.Ringipam.Internal", "A", "NOERROR", ["10.32.0.7"]),
        ("web", "AAAA", "NOERROR", ["fd00::7"]),
        ("web.ringipam.internal", "MX", "NOERROR", []),
        ("ringipam.internal", "A", "NOERROR", []),
        ("restarting", "A", "NOERROR", []),
        ("restarting.ringipam.internal", "A", "NOERROR", []),
        ("nobody.ringipam.internal", "A", "NXDOMAIN", []),
        ("7.0.32.10.in-addr.arpa", "PTR", "NOERROR", ["web.ringipam.internal."]),
        ("7." + "0." * 29 + "d.f.ip6.arpa", "PTR", "NOERROR", ["web.ringipam.internal."]),
        ("9.0.32.10.in-addr.arpa", "PTR", "NXDOMAIN", []),
        ("lb._dns-sd._udp.0.0.32.10.in-addr.arpa", "PTR", "NXDOMAIN", []),
        ("org.ringipam.internal", "A", "NXDOMAIN", []),
        ("org.ringipam.internal", "AAAA", "NXDOMAIN", []),
        ("org.ringipam.internal", "NS", "NOERROR", []),
        ("web\\.x.ringipam.internal", "A", "NXDOMAIN", []),
        ("33.10.in-addr.arpa", "NS", "NOERROR", []),
    ],
)
def test_our_names_are_answered_for_one_second(answers: Answers, name: str, kind: str, code: str, records) -> None:
    found = ask(answers, name, kind)

    assert dns.rcode.to_text(found.rcode()) == code
    assert [str(record) for one in found.answer for record in one] == records
    assert [one.ttl for one in found.answer or found.authority] == [1]
    assert found.question[0].name.to_text() == f"{name}."


@pytest.mark.parametrize("name", ["nobody", "example.org", "1.0.48.10.in-addr.arpa", "10.in-addr.arpa", "."])
def test_other_names_are_passed_on(answers: Answers, name: str) -> None:
    assert ask(answers, name) is NoAnswer.FORWARD


@pytest.mark.parametrize("seen", [None, Starting()])
def test_after_a_start_only_unknown_names_that_may_be_ours_wait(answers: Answers, seen: Known | None) -> None:
    for name in "nobody.ringipam.internal", "nobody", "9.0.32.10.in-addr.arpa":
        assert ask(answers, name, seen=seen) is NoAnswer.LATER
    assert ask(answers, "example.org", seen=seen) is NoAnswer.FORWARD
    assert ask(answers, "web", seen=Starting()).answer != []


@pytest.mark.parametrize("kind", ["NS", "DS", "SOA", "MX", "ANY"])
def test_a_container_says_nothing_about_the_top_level_domain_of_its_name(answers: Answers, kind: str) -> None:
    assert ask(answers, "web", kind) is NoAnswer.FORWARD
    assert ask(answers, "many", "AAAA").authority == []


@pytest.mark.parametrize(
    ("packet", "code"),
    [
        ("0100 0000 0000 0000 0000", "FORMERR"),
        ("0100 0001 0000 0000 0000", "FORMERR"),
        ("0100 0002 0000 0000 0000 00 0001 0001 00 0001 0001", "FORMERR"),
        ("2800 0001 0000 0000 0000 00 0006 0001", "NOTIMP"),
        ("0100 0001 0000 0000 0001 00 0001 0001 00 0029 0200 0001 0000 0000", "BADVERS"),
    ],
)
def test_a_query_that_cannot_be_answered_gets_its_error(answers: Answers, packet: str, code: str) -> None:
    found = answered(answers, bytes.fromhex(f"1234 {packet}"))

    assert (found.id, dns.rcode.to_text(found.rcode())) == (0x1234, code)


def test_each_use_of_a_cached_answer_begins_with_another_address(answers: Answers) -> None:
    query = dns.message.make_query("many", "A").to_wire()
    reply = answers.to(query, KNOWN, over_tcp=False)

    assert len({dns.message.from_wire(reply.to(query)).answer[0][0] for _ in range(100)}) == 100


@pytest.mark.parametrize(
    ("kind", "address", "is_loopback"),
    [("A", "127.0.1.1", True), ("AAAA", "::1", True), ("A", "10.0.0.127", False), ("AAAA", "fd00::1", False)],
)
def test_a_loopback_address_is_found_behind_an_alias(kind: str, address: str, is_loopback: bool) -> None:
    answer = dns.message.make_response(dns.message.make_query("www.example.org", kind))
    answer.answer.append(dns.rrset.from_text("www.example.org.", 1, "IN", "CNAME", "host.example.org."))
    answer.answer.append(dns.rrset.from_text("host.example.org.", 1, "IN", kind, address))

    assert (has_loopback(answer.to_wire()), has_loopback(answer.to_wire()[:40])) == (is_loopback, False)


def test_a_resolver_that_walks_down_label_by_label_passes_a_name_with_names_below_it(answers: Answers) -> None:
    found = ask(answers, "org.ringipam.internal", flags=0)

    assert (found.rcode(), found.answer) == (dns.rcode.NOERROR, [])


@pytest.mark.parametrize("code", [dns.rcode.NXDOMAIN, dns.rcode.NOERROR])
def test_a_shortened_denial_differs_only_in_its_lifetime(code: int) -> None:
    """`app` is also a top-level domain, so its answer is empty."""
    denial = dns.message.make_response(dns.message.make_query("app", "A", want_dnssec=True))
    denial.set_rcode(code)
    denial.want_dnssec()
    denial.authority.append(dns.rrset.from_text("app.", 900, "IN", "SOA", "a.app. b.app. 1 1800 900 604800 900"))
    denial.authority.append(dns.rrset.from_text("app.", 900, "IN", "NSEC", "b.app. NS SOA"))
    packet = denial.to_wire()
    for records in denial.authority:
        records.ttl = 1

    assert with_brief_denial(packet) == denial.to_wire()
    assert [len(with_brief_denial(packet[:size])) for size in range(len(packet))] == list(range(len(packet)))


def test_an_answer_with_an_address_keeps_its_lifetime() -> None:
    found = dns.message.make_response(dns.message.make_query("printer", "A"))
    found.answer.append(dns.rrset.from_text("printer.", 900, "IN", "A", "192.168.1.9"))

    assert with_brief_denial(found.to_wire()) == found.to_wire()


def test_an_error_is_made_for_any_query() -> None:
    """The cache knows a query without its id, and a name can point into the id."""
    unreadable = bytes.fromhex("4000 0100 0001 0000 0000 0000 c000 0001 0001")
    query = dns.message.make_query("example.org", "A", use_edns=0)

    assert failure(unreadable, dns.rcode.REFUSED)[:4] == bytes.fromhex("4000 8185")
    assert query.is_response(dns.message.from_wire(failure(query.to_wire(), dns.rcode.SERVFAIL)))


def test_a_truncated_answer_has_as_many_records_as_fit_in_changing_order(answers: Answers) -> None:
    plain, again, larger = ask(answers, "many"), ask(answers, "many"), ask(answers, "many", use_edns=0, payload=4096)

    assert plain.flags & larger.flags & dns.flags.TC
    assert (len(plain.answer[0]), len(larger.answer[0])) == (30, 74)
    assert list(plain.answer[0]) != list(again.answer[0])


@pytest.mark.long
def test_every_answer_to_a_damaged_query_can_be_read(answers: Answers) -> None:
    draw = random.Random(1)
    names = "web.ringipam.internal", "7.0.32.10.in-addr.arpa", "many", "example.org"
    queries = [dns.message.make_query(name, "A", use_edns=edns).to_wire() for name in names for edns in (-1, 0)]
    count = 0
    for _ in range(10_000):
        packet = bytearray(draw.choice(queries))
        for _ in range(draw.randint(1, 3)):
            packet[draw.randrange(len(packet))] = draw.randrange(256)
        query = bytes(packet[: draw.randint(5, 120)])
        count += is_query(query) and not query[2] & 0x78 and not isinstance(answered(answers, query), NoAnswer)

    assert count > 100
