"""Mutants of the routes between hosts, and of the foreign prefixes. Seeds of `sim prefixes` catch the latter."""

from ringipam.core.holders.book import is_open
from ringipam.core.holders.holders import Holders
from ringipam.core.leases.finding.sources import SourceChooser
from ringipam.core.unleased.own_prefixes import Classifier, Memory
from ringipam.core.unleased.prefix_reports import PrefixReports
from ringipam.core.unleased.prefixes import Table, table_of
from ringipam.core.unleased.routers import Routers
from ringipam.features.routes.lans import Lans
from ringipam.features.routes.rules import NextHops, _leaving_out
from ringipam.features.routes.strays import Strays
from ringipam.features.routes.unused import UnusedRanges
from ringipam.features.routes.view import View
from sim.mutation import Edit, Mutant, caught_by_tests

MUTANTS = (
    Mutant(
        "routes-lead-to-the-writer",
        "design, routes",
        "Packets are sent to the host that gave a range away, not to the one that has it.",
        ("RoutesLeadToTheContainers",),
        (Edit(View._stretches, "owner = claim.owner", "owner = claim.writer"),),
    ),
)

TESTED = (
    # ── the rows of the table (docs/foreign-prefixes.md) ──
    caught_by_tests(
        "S37",
        "cards-are-not-told",
        "A host's LAN or VPN binds no other host.",
        Edit(table_of, "in tellable(reports, ranges))", "in tellable(reports, ranges) if report.reason != 'card')"),
    ),
    caught_by_tests(
        "S37",
        "routers-are-ignored",
        "A network behind a router is not foreign.",
        Edit(Classifier.reports, "self._leads_to_router(path.gateway)", "False"),
    ),
    caught_by_tests(
        "S37",
        "every-bridge-is-ours",
        "A host routes into the subnet of a foreign bridge.",
        Edit(Classifier.reports, "if is_ours else report", "if True else report"),
    ),
    caught_by_tests(
        "S37",
        "named-subnets-are-open",
        "A request without a subnet gets addresses of a runtime's subnet.",
        Edit(Table.closed_in, "in self.closing(subnet)]", "in self.closing(subnet) if report.reason != 'subnet']"),
    ),
    caught_by_tests(
        "S37",
        "named-subnets-get-no-routes",
        "A host does not route to the containers that others have in the subnet of its bridge.",
        Edit(table_of, 'report.reason != "subnet" and ', ""),
    ),
    caught_by_tests(
        "S37",
        "exclusions-stay-local",
        "An exclusion binds only the host that has the option.",
        Edit(PrefixReports._read, '*self._declared(EXCLUDED, "excluded"), ', ""),
    ),
    caught_by_tests(
        "S37",
        "pools-of-devices-are-routed",
        "Hosts route to the devices in an unmanaged pool.",
        Edit(Lans.of_devices, "if not (pool.managed or pool.announce)", "if False"),
    ),
    caught_by_tests(
        "S37",
        "announced-pools-are-routed",
        "Hosts route into a pool that is on the wire.",
        Edit(NextHops._exceptions, "if pool.announce]", "if False]"),
    ),
    caught_by_tests(
        "S37",
        "lan-that-is-a-range-is-routed",
        "A host routes into a range that it reaches otherwise.",
        Edit(
            table_of, "return Table(reports, ranges, reached)", "return Table(reports, ranges, {*reached} - {*ranges})"
        ),
    ),
    caught_by_tests(
        "S37",
        "virtual-addresses-are-open",
        "A claim gets the address of a group.",
        Edit(Holders.group_with, "if group else None", "if False else None"),
    ),
    caught_by_tests(
        "S37",
        "blocks-of-engines-are-open",
        "A request that names the block of an engine gets an address of it.",
        Edit(is_open, "block.returned_by or ", ""),
    ),
    caught_by_tests(
        "S37",
        "added-ranges-are-routed-at-once",
        "An added range gets routes before it has a container.",
        Edit(UnusedRanges.all, "self.ranges.later", "()"),
    ),
    caught_by_tests(
        "S37",
        "added-ranges-do-not-come-last",
        "A host issues from an added range while other hosts have addresses of the first.",
        Edit(SourceChooser.choose, "self._hold_back(sources)", "pass"),
    ),
    caught_by_tests(
        "S37",
        "named-routers-are-open",
        "A request gets the address of a router that a runtime has named.",
        Edit(Routers._read, "if routers:", "if False:"),
    ),
    caught_by_tests(
        "S37",
        "covered-ranges-are-routed",
        "A range that is made inside a host's LAN gets routes.",
        Edit(PrefixReports._declare, "if self._paths is not None:", "if False:"),
    ),
    # ── a host never routes into its own prefixes ──
    caught_by_tests(
        "S37",
        "strays-beat-own-paths",
        "A host routes to the containers in a prefix that it reaches otherwise.",
        Edit(_leaving_out, "difference([at[:2]], closed)", "[at[:2]]"),
    ),
    # ── told prefixes act like pools ──
    caught_by_tests(
        "S37",
        "told-prefixes-refuse-named-requests",
        "A request that names a foreign prefix gets no address.",
        Edit(Table.closing, "not report.prefix.range.covers(subnet)", "True"),
    ),
    caught_by_tests(
        "S37",
        "vanished-prefixes-are-forgotten",
        "A VPN's addresses are issued as soon as it is down.",
        Edit(Memory.remembered, "return found", "return []"),
    ),
    # ── routes go once the owner has yielded ──
    caught_by_tests(
        "S37",
        "routes-go-before-the-owner-yields",
        "Hosts drop their routes to a foreign prefix whose owner has not told of its containers.",
        Edit(NextHops._yielded, "if prefix in ", "if True or prefix in "),
    ),
    caught_by_tests(
        "S37",
        "owners-never-yield",
        "Hosts keep routing to the devices on the LAN of another host.",
        Edit(Strays._yield, "wanted = frozenset(prefixes)", "wanted = frozenset()"),
    ),
    caught_by_tests(
        "S37",
        "owners-yield-without-strays",
        "Containers lose their routes when their prefix turns out to be foreign.",
        Edit(Strays.publish, "strays = with_these", "pass"),
    ),
    # ── `status` and `range use` ──
    caught_by_tests(
        "S37",
        "status-names-one-host",
        "`status` names only one of the hosts that report a prefix.",
        Edit(PrefixReports.show, "for report in reports})", "for report in reports[:1]})"),
    ),
    caught_by_tests(
        "S37",
        "range-use-overrules-nothing",
        "A prefix stays foreign after `range use`.",
        Edit(table_of, "*covered) if report.prefix not in used]", "*covered)]"),
    ),
)
