// Describes, beside the map, the block in view or the chosen address.

import { Block } from "./address.js";
import { bad, h, joined, jump, quoted, sentence, soft } from "./dom.js";
import { swatch } from "./hosts.js";
import { onlyUsed } from "./map.js";
import { hashWith, linkTo } from "./view.js";
import { age, count, gaps, listed, moment, number, percent, sum } from "./words.js";

const LINES_MAX = 5;
const LABELS = new Map([
  ["description", "Note"],
  ["mac", "MAC"],
]);

const facts = (rows) =>
  h(
    "dl",
    null,
    rows.map(([name, value]) => value && [h("dt", null, name), h("dd", null, value)]),
  );
const peerName = (peer) => peer.slice(0, peer.lastIndexOf("."));

function lines(items, line) {
  const more = items.length > LINES_MAX && h("li", null, soft(`and ${number(items.length - LINES_MAX)} more`));
  return (
    items.length > 0 &&
    h(
      "ul",
      null,
      items.slice(0, LINES_MAX).map((item) => h("li", null, line(item))),
      more,
    )
  );
}

export function waiting(subject, failure) {
  return [
    h("h3", null, `${subject}`),
    h("p", null, failure ? bad(`Not known: ${failure.message}.`) : soft("Asking the hosts …")),
  ];
}

const networkFact = (network) => ["Network", network && jump("networks", quoted(network.name))];

/** A block is leased as a whole, so the leased addresses say little about the number of containers. */
function uses({ containers, in_blocks: inBlocks }) {
  return h(
    "p",
    null,
    h("b", null, count(containers, "container")),
    ".",
    inBlocks > 0 && ` ${count(inBlocks, "address is", "addresses are")} in blocks.`,
  );
}

export function blockDetails(view, layout, answer, areas, away, network) {
  const { block } = view;
  const leased = sum(answer.cells, (cell) => cell.leased);
  const overlaps = (other) => block.contains(other) || other.contains(block);
  const pools = areas.filter((area) => area.pool && overlaps(Block.parse(area.cidr)));
  const owner = ({ peer, host, owned }) => [
    swatch(peer, away.has(peer)),
    h("a", { href: hashWith({ host }) }, host),
    " ",
    soft(percent(owned / block.size)),
    away.has(peer) && [" ", bad("cut off")],
  ];
  return [
    h("h3", null, `${block}`),
    leased > 0 && uses(answer),
    h(
      "p",
      null,
      h("b", null, number(leased)),
      ` of ${number(block.size)} addresses ${leased === 1 ? "is" : "are"} leased.`,
    ),
    facts([
      [
        "Owners",
        lines(
          answer.owners.toSorted((one, other) => other.owned - one.owned),
          owner,
        ) || "nobody",
      ],
      networkFact(network),
      ["Pools", lines(pools, (area) => linkTo(area.cidr, area.pool))],
      ["One cell", !layout.hasRows && count(layout.cellSize, "address", "addresses")],
    ]),
    view.host &&
      h(
        "p",
        null,
        "Only ",
        h("b", null, quoted(view.host)),
        " is lit. ",
        h("a", { href: hashWith({ host: null }) }, "Show all"),
      ),
    onlyUsed(layout) && h("p", null, h("button", { type: "button", id: "skip" }, "Zoom to what is in use")),
    gaps(answer) && h("p", { class: "soft" }, gaps(answer)),
  ];
}

function leaseDetails(lease) {
  const labels = Object.entries(lease.labels).filter(([key]) => !key.startsWith("ringipam."));
  return [
    h("p", { class: "holder" }, soft("is leased to"), h("b", null, quoted(lease.id))),
    facts([
      ["On host", lease.host],
      ["Since", [moment(lease.since), " ", soft(`(${age(lease.since)})`)]],
      ["Class", lease.class === "block" ? ["block ", linkTo(lease.subnet)] : lease.class],
      ...labels.map(([key, value]) => [LABELS.get(key) ?? quoted(key), quoted(value)]),
    ]),
  ];
}

/** `why` and `history` are the answers about the address. `history` may still be missing. */
export function addressDetails(address, why, history, conflicts, network) {
  const covers = ({ first, last }) => {
    const [from, to] = [first, last].map(Block.parse);
    return from.bits === address.bits && from.start <= address.start && address.start <= to.start;
  };
  const conflict = conflicts.find(covers);
  const poolNote = why.descriptions[`pool ${why.pool}`];
  const isUnknown = conflict || why.missing.includes(why.owner);
  const unleased = why.rests_s ? "is resting" : "has no lease";
  const past = (lease) => [quoted(lease.id), " ", soft(`on ${lease.host}, until ${moment(lease.until)}`)];
  const transfer = ({ owner, before, at_ms }) => [
    owner ? peerName(owner) : "nobody",
    " ",
    soft(`${before ? `from ${peerName(before)}, ` : "since "}${moment(at_ms)}`),
  ];
  const transfers = history.filter((one) => one.owner !== one.before).toReversed();
  return [
    h("h3", null, `${address}`),
    why.leases.map(leaseDetails),
    !why.leases.length && [
      h("p", { class: "holder" }, h("b", null, isUnknown ? "has no known lease" : unleased)),
      !conflict && h("p", null, sentence(`${why.free}.`)),
    ],
    conflict &&
      h(
        "p",
        null,
        bad(conflict.used_by ? ["Used without a lease: ", quoted(conflict.used_by)] : "In doubt"),
        ". ",
        jump("tasks", "What to do"),
      ),
    facts([
      ["Name", why.name],
      ["Range", why.range_state && `${why.range} is ${why.range_state}`],
      networkFact(network),
      ["Pool", why.pool && [why.pool, poolNote && soft(": ", quoted(poolNote))]],
      ...Object.entries(why.descriptions).map(([subject, note]) => [
        `Note of ${subject.split(" ")[0]}`,
        !subject.startsWith("pool ") && quoted(note),
      ]),
      ["Had it", lines(why.past.toReversed(), past)],
      ["Owner", lines(transfers, transfer) || why.owner],
      ["Ends after", why.waits_for.length > 0 && [joined(why.waits_for), " has confirmed it"]],
    ]),
    why.missing.length > 0 &&
      h("p", { class: "soft" }, `${listed(why.missing)} did not answer, so this may be out of date.`),
  ];
}
