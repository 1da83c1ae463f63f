// The agent's history and the live events, as one list of changes.

import { h } from "./dom.js";
import { empty, memberLinks, symbol } from "./parts.js";
import { changed, store } from "./store.js";
import { clock, pairs, payloadText, plural, printable } from "./text.js";

export const EVENTS_MAX = 200;
const NAMES_MAX = 3;
// At least this many equal changes are folded into one line, if each follows the last within `FOLD_MS`.
const FOLD_MIN = 4;
const FOLD_MS = 30_000;

/**
 * The symbol and the phrase of each kind of entry. Other kinds appear with their own word.
 * @type {Map<string, [Change["state"], string]>}
 */
const KINDS = new Map([
  ["joined", ["healthy", "joined"]],
  ["left", ["left", "left"]],
  ["removed", ["left", "removed"]],
  ["forced-out", ["left", "forced out"]],
  ["excluded", ["left", "excluded by a key rotation"]],
  ["restarted", ["healthy", "restarted"]],
  ["failed", ["failed", "failed"]],
  ["unreachable", ["unreachable", "unreachable"]],
  ["flapping", ["unreachable", "flapping"]],
  ["reachable", ["healthy", "reachable again"]],
  ["stalled", ["unreachable", "stalled"]],
  ["drained", ["drained", "drained"]],
  ["undrained", ["healthy", "drain ended"]],
  ["check-failing", ["failing", "failing: check CHECK"]],
  ["check-passing", ["healthy", "passes check CHECK"]],
  ["service-registered", ["healthy", "registered SERVICE"]],
  ["service-deregistered", ["left", "deregistered SERVICE"]],
  ["service-failing", ["failing", "service SERVICE failing: check CHECK"]],
  ["service-passing", ["healthy", "service SERVICE passes check CHECK"]],
  ["service-drained", ["drained", "service SERVICE drained"]],
  ["service-undrained", ["healthy", "drain of service SERVICE ended"]],
  ["site-lost", ["unreachable", "Site SITE lost"]],
  ["site-returned", ["healthy", "Site SITE returned"]],
]);

/** @type {[Change["state"], string]} A `service-passing` with a reason. */
const REMOVED_CHECK = ["left", "service SERVICE no longer has check CHECK"];

/** @type {WeakMap<HistoryEntry, Change>} */
const described = new WeakMap();

/** @param {HistoryEntry} entry @returns {Change} */
function describe(entry) {
  const { time, node, change, reason, service_id = "", check = "", site = "", members = 0 } = entry;
  const kind = change === "service-passing" && reason ? REMOVED_CHECK : KINDS.get(change);
  const [state, phrase] = kind ?? ["event", [change, service_id, check].filter(Boolean).join(" ")];
  /** @type {Record<string, string>} */
  const names = { SERVICE: service_id, CHECK: check, SITE: site };
  const text = printable(phrase.replace(/SERVICE|CHECK|SITE/g, (word) => names[word]));

  const detail = reason === "new member" || kind === REMOVED_CHECK ? "" : printable(reason);
  const result = {
    key: `${time} ${node} ${text}`,
    time: Date.parse(time),
    state,
    nodes: site ? [] : [node],
    text,
    detail: site ? plural(members, "member") : detail,
    fold: text,
  };
  described.set(entry, result);
  return result;
}

/** The changes of some entries of the history, the newest first. @param {(entry: HistoryEntry) => boolean} wanted */
export function historyOf(wanted) {
  return (store.history ?? []).filter(wanted).map((entry) => described.get(entry) ?? describe(entry)).reverse();
}

/** The history and the events, the newest first. */
export function allChanges() {
  // A join also registers each service of the member. Those lines would hide all others.
  /** @type {Map<string, {time: number, services: Set<string>}>} */
  const joins = new Map();
  const history = historyOf(({ change, node, time, service_id = "" }) => {
    if (change === "joined") joins.set(node, { time: Date.parse(time), services: new Set() });

    const join = joins.get(node);
    if (change !== "service-registered" || !join || join.services.has(service_id)) return true;
    join.services.add(service_id);
    return Date.parse(time) - join.time > FOLD_MS;
  });
  return [...store.events.toReversed(), ...history].sort((a, b) => b.time - a.time);
}

let eventCount = 0;

/** @param {Pick<Change, "text"> & Partial<Change>} event */
function addEvent(event) {
  store.events.push({ key: `${eventCount++}`, time: Date.now(), state: "event", nodes: [], detail: "", ...event });
  if (store.events.length > EVENTS_MAX) store.events.shift();
  changed();
}

export function addGap() {
  addEvent({ state: "left", text: "This page was disconnected", detail: "Events may be missing.", isMinor: true });
}

/** The history has the other events of members, with their reasons. @param {string} kind @param {ClusterEvent} event */
export function receiveEvent(kind, event) {
  if (kind === "lost") {
    addEvent({ state: "left", text: `The agent dropped ${plural(event.lost ?? 0, "event")}` });
  } else if (kind === "member-update" && event.members) {
    const detail = event.members.length === 1 ? printable(pairs(event.members[0].tags).join(" ")) : "";
    addEvent({ nodes: event.members.map((member) => member.name), text: "updated", detail, isMinor: true });
  } else if (kind === "user" || kind === "query") {
    const source = event.source ? ` from ${event.source}` : "";
    const text = printable(`${kind === "user" ? "Event" : "Query"} ${event.name}${source}`);
    addEvent({ text, detail: payloadText(event) });
  }
}

/** @param {Change[]} changes @param {number} limit The number of lines. */
function fold(changes, limit) {
  const lines = [];
  for (let start = 0; start < changes.length && lines.length < limit;) {
    const first = changes[start];
    let end = start + 1;
    while (first.fold && changes[end]?.fold === first.fold && changes[end - 1].time - changes[end].time < FOLD_MS) {
      end++;
    }

    const run = changes.slice(start, end);
    const nodes = [...new Set(run.flatMap((change) => change.nodes))];
    const detail = run.every((change) => change.detail === first.detail) ? first.detail : "";
    if (nodes.length >= FOLD_MIN) lines.push({ ...first, nodes, detail });
    else lines.push(...run);
    start = end;
  }
  return lines.slice(0, limit);
}

/**
 * @param {Change[]} changes The newest is first.
 * @param {{limit: number, none: string, hasNames?: boolean}} options `none` is the text for an empty list.
 */
export function timeline(changes, { limit, none, hasNames = true }) {
  if (!changes.length) return empty(store.history ? none : "Loading…");

  const line = (/** @type {Change} */ { key, time, state, nodes, text, detail }) =>
    h(
      "li",
      { key },
      h("time", { title: new Date(time).toString() }, clock(time)),
      symbol(state),
      h(
        "p",
        null,
        hasNames && [memberLinks(nodes, NAMES_MAX), " "],
        h("bdi", null, text),
        " ",
        detail && h("bdi.detail", null, detail),
      ),
    );
  return h("ol.timeline", { "aria-label": "Changes" }, fold(changes, limit).map(line));
}
