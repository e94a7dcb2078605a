// The table of hosts, and the matrix of who hears whom.

import { bad, bar, h, head, soft, table } from "./dom.js";
import { tintOf } from "./paint.js";
import { hashWith } from "./view.js";
import { count, duration, isOld, listed, naturally, number } from "./words.js";

/** A longer table scrolls, so hosts that are cut off come first. */
const ROWS_IN_SIGHT = 10;
const NAMED_MAX = 20;
const MATRIX_PX = 260;
const LINKS = {
  heard: "the row hears the column",
  relayed: "only through other hosts",
  unheard: "not at all",
  unknown: "not known on this side",
};
const NO_SHARE = { owned: 0, leased: 0, resting: 0, spare: 0, free: 0, containers: null };

export const isAway = (host) => host.state === "silent" || host.state === "down";
export const byName = (hosts) => hosts.toSorted((one, other) => naturally(one.host, other.host));
export const namesOf = (hosts) => byName(hosts).map((host) => host.host);

const groundOf = (peer, away) => (away ? "away" : `tint${tintOf(peer)}`);
export const swatch = (peer, away) => h("i", { class: `swatch ${groundOf(peer, away)}` });

function stateOf(host, hasRing) {
  if (!hasRing) return "no ring yet";
  if (host.state === "down") return bad("cut off");
  return host.state === "silent" ? bad("silent") : host.state;
}

const countedWhen = (ageS) => (ageS === null ? "counts missing or of unknown age" : `counted ${duration(ageS)} ago`);

function copiesOf({ copies, copies_wanted: wanted }) {
  if (!wanted) return soft("–");
  return copies < wanted ? bad(`only ${copies} of ${wanted}`) : `${copies} of ${wanted}`;
}

/** The tunnel from this host to another. A problem begins with what is wrong, and may go on with advice. */
function tunnelOf(host, me, tunnels) {
  const tunnel = host.host === me ? tunnels : tunnels.hosts.find((one) => one.host === host.host);
  if (tunnel?.problem) {
    const word = tunnel.problem.startsWith("no handshake") ? "no handshake" : "no tunnel";
    return h("div", { class: "tunnel note bad", title: tunnel.problem }, word);
  }
  if (!tunnel || host.host === me) return null;
  const title = tunnel.handshake_s !== null && `handshake ${duration(tunnel.handshake_s)} ago`;
  return h("div", { class: "tunnel note soft", title }, "tunnel up");
}

/** The figures are those of `range`. `lit` is the chosen host, and `tunnels` the answer of /v1/tunnels, if any. */
export function hostTable({ host: me, hosts, refresh_s: refreshS, has_ring: hasRing }, range, lit, tunnels) {
  const hasTunnels = tunnels?.state === "on";
  const shareOf = (host) => host.ranges.find((share) => share.range === range?.cidr) ?? NO_SHARE;
  const largest = Math.max(1, ...hosts.map((host) => shareOf(host).owned));
  const sorted = byName(hosts).sort((one, other) => (hosts.length > ROWS_IN_SIGHT ? isAway(other) - isAway(one) : 0));
  const row = (host) => {
    const { owned, leased, resting, spare, free, containers } = shareOf(host);
    const [away, isLit] = [isAway(host), lit === host.host];
    const isCountedLate = hasRing && isOld(host.ranges_age_s, refreshS);
    const parts = [
      [away ? "faded" : "leased", leased],
      ["resting", resting],
      ["spare", spare],
      [groundOf(host.peer, away), free],
    ];
    const amounts = Object.entries({ leased, resting, spare, free })
      .map(([kind, amount]) => `${number(amount)} ${kind}`)
      .join(", ");
    return [
      host.peer,
      h(
        "a",
        { href: hashWith({ host: isLit ? null : host.host }), "aria-current": isLit && "true", "data-jump": "map" },
        host.host,
      ),
      [stateOf(host, hasRing), host.host === me && soft(", here"), hasTunnels && tunnelOf(host, me, tunnels)],
      [
        h("span", { role: "img", "aria-label": amounts, title: amounts }, bar(parts, owned / largest)),
        isCountedLate && h("div", { class: "soft note" }, countedWhen(host.ranges_age_s)),
      ],
      containers === null ? soft("–") : number(containers),
      number(leased),
      number(free),
      host.full_in_hours === null || away ? soft("–") : duration(3600 * host.full_in_hours),
      away ? soft("–") : copiesOf(host),
      soft(host.version || "–"),
    ];
  };
  const columns = [
    ["Host", "name"],
    ["State", "tight"],
    ["Its addresses", "wide"],
    ["Containers", "number"],
    ["Leased", "number extra"],
    ["Free", "number extra"],
    ["Full in", "number extra"],
    ["Copies", "number extra"],
    ["Version", "number extra"],
  ];
  const key = (kind, word) => h("span", null, h("i", { class: `swatch ${kind}` }), word);
  return [
    head(count(hosts.length, "host"), range && `and what each owns of ${range}`),
    table("Table of hosts", columns, sorted.map(row)),
    h(
      "p",
      { class: "keys soft" },
      key("leased", "leased"),
      key("resting", "resting"),
      key("spare", "spare"),
      key("tint0", "not in use"),
    ),
  ];
}

function linksInWords(here, away, hears) {
  if (here.length + away.length === 1) return "This host knows no other.";
  if (away.length && here.length === 1) return `${here[0].host} hears nobody.`;
  if (away.length === 1) return `Nobody here hears ${away[0].host}.`;
  if (away.length) return `${count(here.length, "host")} on this side hear none of the other ${away.length}.`;
  const known = here.filter((host) => host.hears);
  const apart = known.flatMap((one, index) =>
    known
      .slice(index + 1)
      .filter((other) => !hears(one, other) && !hears(other, one))
      .map((other) => [one, other]),
  );
  if (apart.length) {
    const who = apart.length > 1 ? `${number(apart.length)} pairs` : listed(namesOf(apart[0]));
    return `All hosts can be reached. ${who} have no direct link.`;
  }
  const unknown = namesOf(here.filter((host) => !host.hears));
  return unknown.length
    ? `All hosts can be reached. The links of ${listed(unknown)} are not known.`
    : "Every host hears all others.";
}

/** Hosts that are cut off come last, so that the sides of a partition are two blocks. */
export function linkMatrix({ hosts }) {
  const [here, away] = [false, true].map((wanted) => byName(hosts.filter((host) => isAway(host) === wanted)));
  const order = [...here, ...away];
  const heard = new Map(hosts.map((host) => [host, new Set(host.hears?.map((index) => hosts[index]))]));
  const hears = (one, other) => one === other || heard.get(one).has(other);
  const isNamed = order.length <= NAMED_MAX;
  const step = Math.min(28, Math.max(1, Math.floor(MATRIX_PX / order.length)));
  const [size, side] = [step * order.length, step - (step > 8 ? 2 : step > 2 ? 0.5 : 0)];
  const short = (name) => (name.length > 14 ? `${name.slice(0, 6)}…${name.slice(-7)}` : name);
  const margin = isNamed ? 10 + 7.5 * Math.max(...order.map((host) => short(host.host).length)) : 0;

  const paths = { unheard: "", heard: "", relayed: "", unknown: "" };
  const kindOf = (one, other) => {
    if (isAway(one) || isAway(other)) return isAway(one) && isAway(other) ? "unknown" : "unheard";
    if (!one.hears) return hears(other, one) ? "heard" : "unknown";
    return hears(one, other) ? "heard" : "relayed";
  };
  order.forEach((one, row) => {
    order.forEach((other, column) => {
      paths[kindOf(one, other)] += `M${column * step} ${row * step}h${side}v${side}h${-side}z`;
    });
  });
  const border = here.length * step - (step - side) / 2;
  const names = order.map((host, index) => {
    const [middle, kind] = [index * step + side / 2, isAway(host) && "bad"];
    return [
      h("text", { x: -6, y: middle, class: kind, "text-anchor": "end" }, short(host.host)),
      h("text", { x: 6, y: middle, class: kind, transform: "rotate(-90)" }, short(host.host)),
    ];
  });
  const words = linksInWords(here, away, hears);
  const whole = margin + size;
  const matrix = h(
    "svg",
    {
      class: "matrix",
      role: "img",
      "aria-label": words,
      width: whole,
      viewBox: `${-margin} ${-margin} ${whole} ${whole}`,
    },
    Object.entries(paths).map(([kind, d]) => h("path", { class: kind, d })),
    away.length > 0 && h("path", { class: "split", d: `M0 ${border}H${size}M${border} 0V${size}` }),
    isNamed && names,
  );
  const keys = Object.entries(LINKS).filter(([kind]) => paths[kind]);
  const text = h(
    "div",
    null,
    h("p", { class: away.length > 0 && "bad" }, words),
    !isNamed && away.length > 0 && h("p", null, `Beyond the line: ${listed(namesOf(away), 6)}.`),
    h(
      "ul",
      { class: "soft" },
      keys.map(([kind, word]) => h("li", null, h("i", { class: `swatch ${kind}` }), word)),
    ),
  );
  return [head("Who hears whom"), h("div", { class: "pair" }, matrix, text)];
}
