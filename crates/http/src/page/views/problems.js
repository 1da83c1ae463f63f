// All problems, with a search.

import { listedProblems } from "../cluster.js";
import { h } from "../dom.js";
import * as parts from "../parts.js";
import { problemEntry, problemsError, tally } from "../problems.js";
import { store } from "../store.js";
import { search } from "../text.js";

/** @param {ListedProblem} it */
const textsOf = (it) => [`code=${it.code}`, it.title ?? "", it.severity, it.node, it.problem];

/** @param {Route} route */
export function problemsView({ parameters: { q } }) {
  const { shown, more } = parts.firstRows(search(listedProblems(), q, textsOf));
  const none = store.lists.problems ? parts.empty(q ? "No problem matches" : "No problems") : parts.empty("Loading…");
  const list = shown.length ? h("ul.findings", null, shown.map(problemEntry)) : problemsError() || none;

  return [
    parts.heading("Problems", tally(listedProblems())),
    parts.panel("The worst first", parts.searchBox("Search problems", "Member, code or text"), list, more),
  ];
}
