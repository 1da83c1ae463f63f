// All services, with the reason for each missing instance.

import { hasProblem } from "../cluster.js";
import { h } from "../dom.js";
import * as parts from "../parts.js";
import { href } from "../router.js";
import { store } from "../store.js";
import { groupBy, number, plural, search } from "../text.js";

// The services share this many lines for their problems, but each has at least `LINES_MIN`.
const LINES = 18;
const LINES_MIN = 3;
const FOLD_MIN = 4;
const NAMES_MAX = 5;

/** @param {Cluster} cluster @param {Route} route */
export function servicesView({ services }, { parameters }) {
  return [
    parts.heading("Services", store.instances && plural(services.length, "service")),
    services.length ? servicesPanel(services, parameters.q) : parts.panel("List", null, noServices()),
  ];
}

/** @param {Service[]} services */
export function serviceCards(services) {
  return h("div.cards", null, services.map((it) => h("div.service", { key: it.name }, summary(it))));
}

/** @param {Service} service */
export const serviceTexts = ({ name, instances }) => [name, ...instances.flatMap((it) => it.tags)];

export function noServices() {
  if (!store.instances) return parts.awaitedServices();
  return parts.empty("No services yet", [
    "Add one to the setting ",
    parts.code("services"),
    " of a member, or run ",
    parts.code("serf services register -name=web -port=80"),
  ]);
}

/** @param {Service[]} services @param {string | undefined} query */
function servicesPanel(services, query) {
  const found = search(services, query, serviceTexts);
  const { shown, more } = parts.firstRows(found);
  const troubled = shown.filter(({ instances }) => instances.some(hasProblem));
  const healthy = shown.filter((service) => !troubled.includes(service));
  const lines = Math.max(LINES_MIN, Math.floor(LINES / troubled.length));

  return parts.panel(
    "List",
    parts.searchBox("Search services", "Name or tag"),
    troubled.map((service) => {
      const missing = service.instances.filter(hasProblem).map((instance) => ({ ...instance, name: instance.node }));
      return h(
        "div.service",
        { key: service.name },
        summary(service),
        problemList(missing, lines, href("services", service.name)),
      );
    }),
    healthy.length > 0 && serviceCards(healthy),
    found.length === 0 && parts.empty("No service matches"),
    more,
  );
}

/** @param {Service} service */
function summary({ name, state, available, instances }) {
  const count = h("span.count", null, h("b", null, number(available)), ` of ${number(instances.length)}`);
  return h("h3", null, parts.symbol(state), parts.serviceLink(name), " ", count, parts.bar(instances));
}

/** @typedef {Judged & {name: string}} Subject */

/** Many subjects with the same problems share a line, such as the members of a rack. @param {Subject[]} subjects */
function foldEqual(subjects) {
  const groups = groupBy(subjects, ({ problems }) => problems.map((problem) => problem.text).join());
  return [...groups.values()].flatMap((group) => group.length >= FOLD_MIN ? [group] : group.map((it) => [it]));
}

/** @param {Subject[]} subjects @param {number} limit @param {string} all The URL of the whole list. */
export function problemList(subjects, limit, all) {
  const groups = foldEqual(subjects);
  const rest = groups.slice(limit).flat().length;
  const more = rest > 0 && h("li", null, h("a.rest", { href: all }, `${number(rest)} more`));
  const letters = Math.max(...groups.slice(0, limit).map(([{ name }]) => name.length));
  return h(
    "ul.problems",
    { "--letters": letters },
    groups.slice(0, limit).map((group) => problemLine(group, all)),
    more,
  );
}

/** @param {Onset} onset */
const startOf = ({ since = "" }) => Date.parse(since);

/** @param {Subject[]} group @param {string} all */
function problemLine(group, all) {
  const [{ name, state, problems }] = group;
  const isFolded = group.length > 1;
  const who = isFolded ? h("a.name", { href: all }, `${number(group.length)} members`) : parts.memberLink(name);
  const names = isFolded && h("p.muted", null, parts.memberLinks(group.map((it) => it.name), NAMES_MAX));

  const causes = problems.map((problem, index) => {
    const equals = group.map((it) => it.problems[index]);
    const isShared = equals.every((it) => it?.detail === problem.detail);
    const detail = isShared ? problem.detail : problem.detail && `such as: ${problem.detail}`;
    const [earliest] = equals.filter((it) => it?.since).sort((a, b) => startOf(a) - startOf(b));
    return [h("p", null, parts.cause({ ...problem, detail })), h("span", null, parts.since(earliest))];
  });
  return h("li", { key: name }, h("span", null, parts.symbol(state), who), causes, names);
}
