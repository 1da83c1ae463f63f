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

/** What operators and programs have done. The reason of such an entry is a whole phrase. */
const ACTIONS = new Set([
  "query",
  "event",
  "weight-changed",
  "reloaded",
  "reload-rejected",
  "values-changed",
  "role-changed",
  "invited",
  "revoked",
  "key-rotated",
]);

/** @type {[Change["state"], string]} A `service-passing` whose check is gone. */
const REMOVED_CHECK = ["left", "service SERVICE no longer has check CHECK"];

/** @type {WeakMap<HistoryEntry, Change>} */
const described = new WeakMap();

/** @param {HistoryEntry} entry @returns {Change} */
function describe(entry) {
  const describeOther = ACTIONS.has(entry.change) ? describeAction : describeState;
  const result = entry.change === "deploy" ? describeDeploy(entry) : describeOther(entry);
  described.set(entry, result);
  return result;
}

/** @param {HistoryEntry} entry @returns {Change} */
function describeDeploy(entry) {
  const service = entry.service_id ?? entry.service;
  const reason = `${service ? `service ${service}` : "deploy"}: ${entry.reason}`;
  return describeAction({ ...entry, reason, service_id: undefined });
}

/** What a live message and its entry in the history have in common. @param {string} kind @param {string} name */
const messageKey = (kind, name, quotedPayload = "") => [kind, name, quotedPayload].join("\n");

/** @param {HistoryEntry} entry @returns {Change} */
function describeAction({ time, node, change, reason, sender, service_id, variant, name, payload }) {
  // Such an entry is listed under its sender, but it is this agent that has received the message.
  const actor = variant === "received" ? store.summary?.node ?? node : node;
  const details = [service_id && `service ${service_id}`, sender && sender !== actor && `from ${sender}`];

  return {
    key: `${time} ${node} ${change}`,
    time: Date.parse(time),
    state: change === "reload-rejected" || variant === "failed" ? "failing" : "event",
    nodes: [actor],
    text: printable(reason),
    detail: printable(details.filter(Boolean).join(", ")),
    fold: reason,
    message: name === undefined ? undefined : messageKey(change, name, payload),
  };
}

/** @param {HistoryEntry} entry @returns {Change} */
function describeState(entry) {
  const { time, node, change, reason, variant, service_id = "", check = "", site = "", members = 0 } = entry;
  const kind = variant === "removed" ? REMOVED_CHECK : KINDS.get(change);
  const [state, phrase] = kind ?? ["event", [change, service_id, check].filter(Boolean).join(" ")];
  /** @type {Record<string, string>} */
  const names = { SERVICE: service_id, CHECK: check, SITE: site };
  const text = printable(phrase.replace(/SERVICE|CHECK|SITE/g, (word) => names[word]));

  const detail = variant === "first" || kind === REMOVED_CHECK ? "" : printable(reason);
  return {
    key: `${time} ${node} ${text}`,
    time: Date.parse(time),
    state,
    nodes: site ? [] : [node],
    text,
    detail: site ? plural(members, "member") : detail,
    fold: text,
  };
}

/** The newest is first. @param {HistoryEntry[]} entries */
export const changesIn = (entries) => entries.map((entry) => described.get(entry) ?? describe(entry)).reverse();

/** The changes of some entries of the history, the newest first. @param {(entry: HistoryEntry) => boolean} wanted */
export const historyOf = (wanted) => changesIn((store.history ?? []).filter(wanted));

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

  // A live message adds something only if the history has cut its payload, or counted it as part of a flood.
  const recorded = new Set(history.map(({ message }) => message));
  const events = store.events.filter(({ message }) => !message || !recorded.has(message));
  return [...events.reverse(), ...history].sort((a, b) => b.time - a.time);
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
    const payload = event.payload === "" ? "" : JSON.stringify(event.payload);
    const message = messageKey(kind === "user" ? "event" : "query", event.name, payload);
    addEvent({ text, detail: payloadText(event), message, isMinor: true });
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
