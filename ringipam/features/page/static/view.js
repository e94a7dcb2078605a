// Keeps what the reader looks at in the hash of the URL: `at`, a block or an address, and `host`, whose parts are lit.
// leases.js keeps its choices there, too.

import { Block } from "./address.js";
import { h } from "./dom.js";
import { ROWS_BITS } from "./layout.js";

export const parameters = () => new URLSearchParams(location.hash.slice(1));

/** Returns the `range`, the `block` on the map, the chosen `address` and `host`. Without a range, only `host`. */
export function readView(ranges) {
  const host = parameters().get("host");
  const at = Block.parse(parameters().get("at") ?? "") ?? ranges[0];
  if (!at) return { host };
  const range = ranges.find((one) => one.contains(at)) ?? at.widened(at.hostBits || ROWS_BITS);
  if (at.hostBits) return { range, block: at, host };
  return { range, block: at.widened(Math.min(ROWS_BITS, range.hostBits)), address: at, host };
}

/** The hash of the current view after some changes. null removes a parameter. */
export function hashWith(changes) {
  const all = Object.entries({ ...Object.fromEntries(parameters()), ...changes }).filter(([, value]) => value !== null);
  return `#${new URLSearchParams(all)}`.replaceAll("%2F", "/").replaceAll("%3A", ":");
}

export function go(changes) {
  location.hash = hashWith(changes);
}

/** A link that shows a block or an address on the map. */
export const linkTo = (at, ...text) =>
  h("a", { href: hashWith({ at, host: null }), "data-jump": "map" }, text.length ? text : String(at));
