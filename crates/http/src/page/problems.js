// The agent's list of problems, each with its next step.

import { currentCluster, isError } from "./cluster.js";
import { h } from "./dom.js";
import * as parts from "./parts.js";
import { isReadOnly } from "./rights.js";
import { href } from "./router.js";
import { store } from "./store.js";
import { groupBy, number, plural, printable, shellWord } from "./text.js";

// The codes share this many entries, but each has at least one.
const ENTRIES_MAX = 6;
const NAMES_MAX = 5;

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

/** The first problems of each code, in the agent's order. @param {ListedProblem[]} problems */
export function problemsPanel(problems) {
  if (!problems.length) return problemsError() && parts.panel("Problems", null, problemsError());

  const groups = [...groupBy(problems, ({ code }) => code).values()];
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
  const { code, title = code, severity, node, address, service, service_id, check, problem, remedy } = listed;
  const down = code === "member-down" ? absenceOf(node) : undefined;
  const state = isError(listed) ? down?.state ?? (check ? "failing" : "failed") : "warning";
  const cause = down?.detail;

  return h("li", { key: [code, node, service_id ?? service, check].join("\n"), "data-problem": code }, [
    h("span", { role: "img", "aria-label": severity }, parts.symbol(state)),
    h("p.subject", null, [
      h("bdi.cause", { "data-state": state, title: code }, printable(title)),
      node ? parts.memberLink(node) : service ? parts.serviceLink(service) : parts.untrusted(address),
      parts.since(onset(listed)),
    ]),
    h("p", null, parts.withCommands(problem), " ", cause && h("bdi.detail", null, printable(`Cause: ${cause}.`))),
    h("p.muted", null, parts.withCommands(remedy)),
    isError(listed) && (check || code === "deploy-failed") && hiddenErrors(node, "p.muted"),
  ]);
}

/** Says how to see the errors that a read-only listener leaves out. @param {string} node @param {string} element */
export function hiddenErrors(node, element) {
  return isReadOnly && h(element, null, [
    "This page hides the error, because anyone can open it without a token. To see it, run ",
    parts.code(printable(`serf checks ${node.startsWith("-") ? "-- " : ""}${shellWord(node)}`)),
    " on a member.",
  ]);
}

/** Whether a member has failed or is unreachable, and why. @param {string} node */
function absenceOf(node) {
  const member = currentCluster().members.find(({ name }) => name === node);
  return member?.problems.find(({ state }) => state === "failed" || state === "unreachable");
}

/** @param {ListedProblem} listed @returns {Onset} */
function onset({ node, since: seconds }) {
  if (!seconds) return {};

  const since = new Date(seconds * 1000).toISOString();
  return { since, mayBeOlder: currentCluster().isFirstSight(node, since) };
}
