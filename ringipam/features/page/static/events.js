// The list of events: the daemon's log, and what the page sees change between two answers of /v1/hosts.

import { byId, h, sentence, show, sign } from "./dom.js";
import { isAway } from "./hosts.js";
import { count, listed, moment, sum } from "./words.js";

const EVENTS_MAX = 500;
/** The leases of a host that come or go within this time make one line. */
const MERGE_MS = 60_000;
/** If more hosts change at once, they share a line, so that the log stays in sight. */
const HOSTS_MAX = 5;
const CHANGES = { up: "can be reached", silent: "stopped answering", down: "cut off" };

/** Oldest first. */
let events = [];
let serial = 0;
/** Differs after each start of the daemon. */
let run = null;
let lastNumber = 0;
/** By peer: how many leases a host had when it last answered. */
const leaseCounts = new Map();

export const eventsQuery = () => `?after=${lastNumber}`;

function add(event) {
  events.push({ key: serial++, level: "info", at: Date.now(), ...event });
}

/** Takes an answer of /v1/events. Returns false if the daemon has restarted, so that its first lines are missing. */
export function noteLog(answer) {
  const isComplete = answer.run === run || lastNumber === 0;
  run = answer.run;
  if (!isComplete) lastNumber = 0;
  const fresh = isComplete ? answer.events.filter((event) => event.number > lastNumber) : [];
  for (const { at, level, text } of fresh) add({ at: Date.parse(at), level, text });
  lastNumber = fresh.at(-1)?.number ?? lastNumber;
  if (fresh.length) showEvents();
  return isComplete;
}

function addLeases(who, more) {
  const earlier = events.findLast((event) => event.who === who && Date.now() - event.at < MERGE_MS);
  const isContinued = earlier && earlier.more * more > 0;
  const total = more + (isContinued ? earlier.more : 0);
  const text = `${who}: ${count(Math.abs(total), total > 0 ? "more lease" : "fewer lease")}`;
  if (isContinued) Object.assign(earlier, { more: total, text });
  else add({ who, more, text });
}

export function noteHosts(before, after) {
  const earlier = new Map(before.hosts.map((host) => [host.peer, host]));
  // The log tells of hosts that join or leave.
  const reachOf = (host) => (host && isAway(host) ? host.state : "up");
  const changed = after.hosts.filter((host) => reachOf(earlier.get(host.peer)) !== reachOf(host));
  for (const [state, hosts] of Map.groupBy(changed, reachOf)) {
    add({
      level: isAway(hosts[0]) ? "warning" : "info",
      text: `${listed(
        hosts.map((host) => host.host),
        HOSTS_MAX,
      )}: ${CHANGES[state]}`,
    });
  }
  // The counts of a host that did not answer are older, and would seem to go back.
  const counted = after.hosts.filter((host) => host.leases != null && host.age_s <= after.refresh_s && !isAway(host));
  const moves = counted
    .filter((host) => leaseCounts.has(host.peer))
    .map((host) => [host.host, host.leases - leaseCounts.get(host.peer)])
    .filter(([, more]) => more);
  for (const host of counted) leaseCounts.set(host.peer, host.leases);
  const total = sum(moves, ([, more]) => more);
  if (after.hosts.length <= HOSTS_MAX) for (const [who, more] of moves) addLeases(who, more);
  else if (total) addLeases("all hosts", total);
  if (changed.length || moves.length) showEvents();
}

function showEvents() {
  // The log arrives later than what the page sees itself, and has only whole seconds.
  const second = (event) => Math.floor(event.at / 1000);
  events = events.sort((left, right) => second(left) - second(right)).slice(-EVENTS_MAX);
  const shown = events.filter((event) => event.level !== "info" || !byId("only-warnings").checked);
  const line = ({ key, at, level, text }) =>
    h(
      "li",
      { "data-key": key },
      h("time", { class: "soft" }, moment(at)),
      h(
        "span",
        null,
        level !== "info" && [sign("bad"), h("span", { class: "unseen" }, `${level}: `)],
        sentence(text, (code) => h("code", null, code)),
      ),
    );
  show(byId("event-list"), shown.toReversed().map(line), !shown.length && h("li", { class: "soft" }, "None."));
}

byId("only-warnings").addEventListener("change", showEvents);
showEvents();
