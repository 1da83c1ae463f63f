// The agent's list of problems, each with its next step.

import { currentCluster } from "./cluster.js";
import { h } from "./dom.js";
import * as parts from "./parts.js";
import { href } from "./router.js";
import { store } from "./store.js";
import { groupBy, number, plural, printable } from "./text.js";

// The codes share this many entries, but each has at least one.
const ENTRIES_MAX = 6;
const NAMES_MAX = 5;
// These explain why members seem to be down, so they come first.
const ROOT_CAUSES = ["cut-off", "site-lost", "not-joined"];

/** Empty until the list has arrived. */
export const listedProblems = () => store.lists.problems?.document?.problems ?? [];

/** @param {ListedProblem} problem */
export const isError = (problem) => problem.severity === "error";

/** Such as "2 errors, 1 warning". @param {ListedProblem[]} problems */
export function tally(problems) {
  const errors = problems.filter(isError).length;
  const warnings = problems.length - errors;
  return [errors && plural(errors, "error"), warnings && plural(warnings, "warning")].filter(Boolean).join(", ");
}

/** Says why the list is missing, if it is. */
export function problemsError() {
  const error = store.lists.problems?.error;
  return error && parts.empty("The problems are not available", `The request failed: ${error}.`);
}

/** The first problems of each code, or nothing if there are none. @param {ListedProblem[]} problems */
export function problemsPanel(problems) {
  if (!problems.length) return problemsError() && parts.panel("Problems", null, problemsError());

  const isRoot = (/** @type {ListedProblem[]} */ [{ code }]) => Number(ROOT_CAUSES.includes(code));
  const groups = [...groupBy(problems, ({ code }) => code).values()].sort((a, b) => isRoot(b) - isRoot(a));
  const limit = problems.length <= ENTRIES_MAX ? ENTRIES_MAX : Math.max(1, Math.floor(ENTRIES_MAX / groups.length));

  const items = groups.map((group) => [group.slice(0, limit).map(problemEntry), omitted(group.slice(limit))]);
  return parts.panel("Problems", h("a", { href: href("problems") }, tally(problems)), h("ul.findings", null, items));
}

/** @param {ListedProblem[]} problems They have the same code. */
function omitted(problems) {
  if (!problems.length) return null;

  const [{ code }] = problems;
  const names = [...new Set(problems.map(({ node }) => node).filter(Boolean))];
  const all = href("problems", "", { q: `code=${code}` });
  const link = h("a", { href: all }, `${number(problems.length)} more like this`);
  return h("li.omitted", { key: code }, link, names.length > 0 && [": ", parts.memberLinks(names, NAMES_MAX)]);
}

/** @param {ListedProblem} listed */
export function problemEntry(listed) {
  const { code, severity, node, address, service, problem, remedy } = listed;
  const observed = observation(listed);
  const state = isError(listed) ? observed?.state ?? "failed" : "warning";
  const cause = code === "member-down" && observed?.detail;

  return h("li", { key: `${code} ${node}`, "data-problem": code }, [
    h("span", { role: "img", "aria-label": severity }, parts.symbol(state)),
    h("p.subject", null, [
      node ? parts.memberLink(node) : service ? parts.serviceLink(service) : parts.untrusted(address),
      h("bdi.cause", { "data-state": state }, printable(code)),
      parts.since(observed),
    ]),
    h("p", null, withCommands(problem), " ", cause && h("bdi.detail", null, printable(`Cause: ${cause}.`))),
    h("p.muted", null, withCommands(remedy)),
  ]);
}

/** What the page itself knows of a problem, which adds its time. @param {ListedProblem} listed */
function observation({ code, node, service, problem }) {
  const member = currentCluster().members.find(({ name }) => name === node);
  if (code === "member-down") {
    return member?.problems.find(({ state }) => state === "failed" || state === "unreachable");
  }
  if (code !== "check-failing" && code !== "service-failing") return undefined;

  return member?.problems.find((it) => it.service === service && it.check && problem.includes(`check '${it.check}'`));
}

/** The agent puts commands in backticks. @param {string} text */
function withCommands(text) {
  const pieces = printable(text).split(/`(serf [^`]*)`/);
  return h("bdi", null, pieces.map((piece, index) => index % 2 ? parts.code(piece) : piece));
}
