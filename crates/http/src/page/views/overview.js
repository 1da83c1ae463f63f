// The first view: services with the reason for each missing instance, the map, and the recent past.

import { hasProblem } from "../cluster.js";
import { h } from "../dom.js";
import { clusterMap } from "../map.js";
import * as parts from "../parts.js";
import { href } from "../router.js";
import { store } from "../store.js";
import { groupBy, number, plural, search } from "../text.js";
import { allChanges, timeline } from "../timeline.js";

// The services share this many lines for their problems, but each has at least `LINES_MIN`.
const LINES = 18;
const LINES_MIN = 3;
const FOLD_MIN = 4;
const NAMES_MAX = 5;
const CHANGES_MAX = 8;
// From this many services on, the list has a search.
const SEARCHABLE_MIN = 10;

/** @param {Cluster} cluster @param {Route} route */
export function overview(cluster, { parameters }) {
  const map = clusterMap(cluster, { group: parameters.group });
  const changes = allChanges().filter((change) => !change.isMinor);
  const unexplained = cluster.members.filter((member) => hasProblem(member) && !member.instances.some(hasProblem));

  const hasServices = cluster.services.length > 0;
  const recent = timeline(changes, { limit: CHANGES_MAX, none: "No changes yet" });
  const left = [
    hasServices && servicesPanel(cluster.services, parameters.q),
    unexplained.length > 0 && membersPanel(unexplained, hasServices),
    !hasServices && parts.panel("Services", null, noServices()),
    parts.panel("Recent changes", h("a", { href: href("activity") }, "All activity"), recent),
  ];
  const right = parts.panel("Cluster", map.control, map.picture);
  return [headline(cluster), h("div.columns.overview", null, h("div", null, left), h("div", null, right))];
}

/** @param {Cluster} cluster */
function headline({ members, services }) {
  const instances = services.reduce((sum, service) => sum + service.instances.length, 0);
  const available = services.reduce((sum, service) => sum + service.available, 0);
  const size = [plural(members.length, "member")];
  if (services.length) {
    size.push(plural(services.length, "service"), `${number(available)} of ${plural(instances, "instance")} available`);
  }

  const [state, text] = verdict(members, services);
  const title = h("span", { role: "status" }, parts.symbol(state), text);
  const counts = store.summary?.awaits !== "members" &&
    parts.counts(members, (state) => href("members", "", { state }));
  return parts.heading(title, size.join(" · ") + (store.summary?.awaits ? " so far" : ""), counts);
}

/** The worst news in one sentence. @param {Member[]} members @param {Service[]} services @returns {[State, string]} */
function verdict(members, services) {
  if (store.summary?.awaits) return ["left", "Waiting for the cluster"];
  if (!store.instances) return ["left", "Loading…"];

  const subject = (/** @type {{name: string}[]} */ list, /** @type {string} */ noun) =>
    `${plural(list.length, noun)} ${list.length === 1 ? "is" : "are"}`;
  const down = services.filter((service) => service.state === "failed");
  const degraded = services.filter((service) => service.state === "failing");
  const troubled = members.filter(hasProblem);
  const broken = troubled.filter(({ state }) => state !== "drained" && state !== "leaving");

  if (down.length) {
    return [
      "failed",
      `${subject(down, "service")} down${degraded.length ? `, ${number(degraded.length)} degraded` : ""}`,
    ];
  }
  if (degraded.length) return ["failing", `${subject(degraded, "service")} degraded`];
  if (broken.length) return [broken[0].state, `${subject(broken, "member")} not healthy`];
  if (troubled.length) return ["drained", `${subject(troubled, "member")} drained or leaving`];
  return ["healthy", services.length ? "All services are healthy" : "All members are healthy"];
}

function noServices() {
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
  const found = search(services, query, ({ name, instances }) => [name, ...instances.flatMap((it) => it.tags)]);
  const { shown, more } = parts.firstRows(found);
  const troubled = shown.filter(hasProblem);
  const healthy = shown.filter((service) => !hasProblem(service));
  const lines = Math.max(LINES_MIN, Math.floor(LINES / troubled.length));

  return parts.panel(
    "Services",
    (services.length >= SEARCHABLE_MIN || Boolean(query)) && parts.searchBox("Search services", "Name or tag"),
    troubled.map((service) => {
      const missing = service.instances.filter(hasProblem).map((instance) => ({ ...instance, name: instance.node }));
      return h(
        "div.service",
        { key: service.name },
        summary(service),
        problemList(missing, lines, href("services", service.name)),
      );
    }),
    healthy.length > 0 && h("div.healthy", null, healthy.map((it) => h("div.service", { key: it.name }, summary(it)))),
    found.length === 0 && parts.empty("No service matches"),
    more,
  );
}

/** @param {Service} service */
function summary({ name, state, available, instances }) {
  const count = h("span.count", null, h("b", null, number(available)), ` of ${number(instances.length)}`);
  return h("h3", null, parts.symbol(state), parts.serviceLink(name), " ", count, parts.bar(instances));
}

/** The members whose problem no service shows. @param {Member[]} members @param {boolean} hasServices */
function membersPanel(members, hasServices) {
  const title = hasServices ? "Other members with problems" : "Members with problems";
  return parts.panel(title, null, problemList(members, hasServices ? 2 * LINES_MIN : LINES, href("members")));
}

/** @typedef {Judged & {name: string}} Subject */

/** Many subjects with the same problems share a line, such as the members of a rack. @param {Subject[]} subjects */
function foldEqual(subjects) {
  const groups = groupBy(subjects, ({ problems }) => problems.map((problem) => problem.text).join());
  return [...groups.values()].flatMap((group) => group.length >= FOLD_MIN ? [group] : group.map((it) => [it]));
}

/** @param {Subject[]} subjects @param {number} limit @param {string} all The URL of the whole list. */
function problemList(subjects, limit, all) {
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
