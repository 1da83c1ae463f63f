// The elements that several views use.

import { STATES } from "./cluster.js";
import { h } from "./dom.js";
import { currentRoute, href, hrefWith, setSearch } from "./router.js";
import { store } from "./store.js";
import { age, clock, number, printable } from "./text.js";

// A long list begins with this many rows, and grows by as many on request.
const ROWS_STEP = 200;

/** Text from the cluster or the URL. Its direction does not affect its neighbours. @param {string} text */
export const untrusted = (text) => h("bdi", null, printable(text));

/** The shape of a state. Its word must stand nearby. @param {State | "event"} state */
export const symbol = (state) => h("i.symbol", { "data-state": state });

/** @param {State} state @param {string} [text] */
export const badge = (state, text = state) => h("span.badge", { "data-state": state }, symbol(state), text);

/** An instance has the word of `serf services`. @param {Judged | Instance} subject */
export function stateBadge(subject) {
  return badge(subject.state, "checks" in subject ? subject.status : printable(subject.title ?? subject.state));
}

/** @param {string} name */
export const memberLink = (name) => h("a.name", { href: href("members", name) }, untrusted(name));

/** @param {string} name */
export const serviceLink = (name) => h("a.name", { href: href("services", name.toLowerCase()) }, untrusted(name));

/** @param {string[]} texts @param {(text: string) => string} [target] Makes each a link. */
export function tags(texts, target) {
  return texts.map((text) => [h(target ? "a.tag" : "span.tag", { href: target?.(text) }, untrusted(text)), " "]);
}

/** @param {ListedInstance} instance */
export function endpoint({ addr, raw_addr, port }) {
  if (raw_addr) return raw_addr;
  if (port === null) return addr;
  return addr.includes(":") ? `[${addr}]:${port}` : `${addr}:${port}`;
}

/** The installed version. The state names one that is still being installed. @param {ListedInstance} instance */
export function installedVersion({ version, deploy }) {
  const isInstalled = deploy === "running" || deploy === "waiting";
  return isInstalled && version && h("p.muted", null, "version ", untrusted(version));
}

/** @param {Onset} [onset] */
export function since({ since: time, mayBeOlder } = {}) {
  if (!time) return null;

  const text = mayBeOlder ? `since ${clock(time)} or earlier` : `since ${clock(time)} · ${age(time)}`;
  return h("time.since", { title: new Date(time).toString() }, text);
}

/** @param {Problem} problem */
export function cause({ state, text, detail }) {
  return [
    h("bdi.cause", { "data-state": state }, printable(text)),
    " ",
    detail && h("bdi.detail", null, printable(detail)),
  ];
}

/** @param {Problem[]} problems */
export const reasons = (problems) => problems.map((it) => h("p.reason", null, cause(it), " ", since(it)));

/** The state with its reasons, for a table. @param {Judged} subject */
export function stateWithReasons(subject) {
  const { state, problems } = subject;
  if (!problems.length) return stateBadge(subject);

  // "Member failed" would only repeat the badge.
  const [first, ...others] = problems;
  const why = first.text === `Member ${state}`
    ? first.detail && h("bdi.detail", null, printable(first.detail))
    : cause(first);
  return [stateBadge(subject), " ", since(first), why && h("p.reason", null, why), reasons(others)];
}

/** The first names as links, and the number of the others. @param {string[]} names @param {number} limit */
export function memberLinks(names, limit) {
  const links = names.slice(0, limit).map((name, index) => [index > 0 && ", ", memberLink(name)]);
  return [links, names.length > limit && ` and ${number(names.length - limit)} more`];
}

/** @type {Record<string, State>} */
const CHECK_STATES = { passing: "healthy", warning: "warning", unknown: "left" };

/** The last results of a member that does not answer say nothing. @param {Check[]} list @param {Judged} owner */
export function checks(list, { state }) {
  return list.map(({ name, status: last, error }) => {
    const status = state === "failed" || state === "unreachable" ? "unknown" : last;
    const warning = status === "warning" && h("bdi.detail", null, printable(` warning: ${error ?? ""}`));
    const mark = h(
      "span",
      { role: "img", "aria-label": status, title: status },
      symbol(CHECK_STATES[status] ?? "failing"),
    );
    return [h("span.check", null, mark, untrusted(name), warning), " "];
  });
}

/** A bar with the share of each state. @param {Judged[]} subjects */
export function bar(subjects) {
  const part = (/** @type {State} */ state) => {
    const count = subjects.filter((subject) => subject.state === state).length;
    return count > 0 && h("i", { key: state, "data-state": state, "--count": count });
  };
  return h("span.bar", null, STATES.toReversed().map(part));
}

/**
 * Links with the number of members in each state. A member counts only for its worst state, which its tile shows.
 * @param {Member[]} members @param {(state: string) => string} target @param {string} [selected]
 */
export function counts(members, target, selected) {
  /** @type {State[]} */
  const states = ["healthy", "failed", "unreachable", "failing", "drained", "away", "leaving", "left"];
  const links = states.map((state) => {
    const count = members.filter((member) => member.state === state).length;
    const isSelected = state === selected;
    if (!count && !isSelected && ["away", "leaving", "left"].includes(state)) return null;

    const attributes = { key: state, href: target(isSelected ? "" : state), "aria-current": isSelected && "true" };
    return h("a", { ...attributes, "data-zero": !count }, symbol(state), h("b", null, number(count)), " ", state);
  });
  return h("nav.counts", { "aria-label": "Members by state" }, h("span", null, "Members"), links);
}

/** The head of a view. @param {Content} title @param {Content} subtitle @param {Content} [aside] */
export function heading(title, subtitle, aside) {
  return h("div.heading", null, h("div", null, h("h1", { tabindex: -1 }, title), h("p", null, subtitle)), aside);
}

/** @param {string} title @param {Content} tools @param {Content[]} content */
export function panel(title, tools, ...content) {
  const head = h("div.panel-head", null, h("h2", null, title), tools);
  return h("section.panel", { key: title, "aria-label": title }, head, content);
}

/** @param {string} title @param {Content[]} advice */
export const empty = (title, ...advice) => h("div.empty", null, h("b", null, title), h("p", null, advice));

/** @param {string} text */
export const code = (text) => h("code", null, text);

/** The agent puts commands in backticks. @param {string} text */
export function withCommands(text) {
  const pieces = printable(text).split(/`(serf [^`]*)`/);
  return h("bdi", null, pieces.map((piece, index) => index % 2 ? code(piece) : piece));
}

/** What stands in for the services until the page has them. */
export function awaitedServices() {
  if (!store.summary?.awaits) return empty("Loading…");
  return empty("Services are not known yet", "They appear when this agent has caught up with its cluster.");
}

/** @param {[Content, Content][]} rows */
export const facts = (rows) =>
  h("dl.facts", null, rows.map(([name, value]) => [h("dt", null, name), h("dd", null, value)]));

/** @param {string} label @param {string} placeholder */
export function searchBox(label, placeholder) {
  return h("input", {
    type: "search",
    "aria-label": label,
    "aria-keyshortcuts": "/",
    title: "Press / to search",
    placeholder,
    spellcheck: "false",
    autocapitalize: "off",
    value: currentRoute().parameters.q ?? "",
    oninput: (/** @type {{target: HTMLInputElement}} */ event) => setSearch(event.target.value),
  });
}

/** @param {string} label @param {string[]} columns @param {Content} rows */
export function table(label, columns, rows) {
  const head = h("thead", null, h("tr", null, columns.map((column) => h("th", null, column))));
  return h("table", { "aria-label": label }, head, h("tbody", null, rows));
}

/** @param {string} key @param {Content} header @param {Content[]} cells */
export function row(key, header, ...cells) {
  return h("tr", { key }, h("th", { scope: "row" }, header), cells.map((cell) => h("td", null, cell)));
}

/** The first items of a list, and a link to more of them. @template T @param {T[]} items */
export function firstRows(items) {
  const limit = Math.max(ROWS_STEP, Number(currentRoute().parameters.rows) || 0);
  const link = h("a", { href: hrefWith({ rows: `${limit + ROWS_STEP}` }) }, "Show more");
  const more = items.length > limit && h("p.more", null, `First ${number(limit)} of ${number(items.length)}. `, link);
  return { shown: items.slice(0, limit), more };
}
