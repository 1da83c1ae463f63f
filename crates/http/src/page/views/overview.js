// The first view: the problems, the services, the map, and the recent past.

import { hasProblem, isAway, isError, listedProblems } from "../cluster.js";
import { h } from "../dom.js";
import { clusterMap } from "../map.js";
import * as parts from "../parts.js";
import { problemsPanel } from "../problems.js";
import { href } from "../router.js";
import { store } from "../store.js";
import { number, plural, search } from "../text.js";
import { allChanges, timeline } from "../timeline.js";
import { noServices, problemList, serviceCards, serviceTexts } from "./services.js";

const DRAINS_MAX = 6;
const CHANGES_MAX = 8;
// The map of such a cluster leaves room for the recent changes below it.
const SMALL_CLUSTER_MAX = 80;
// From this many services on, the list has a search.
const SEARCHABLE_MIN = 10;

/** @param {Cluster} cluster @param {Route} route */
export function overview(cluster, { parameters }) {
  const map = clusterMap(cluster, { group: parameters.group });
  const changes = allChanges().filter((change) => !change.isMinor);

  const recent = timeline(changes, { limit: CHANGES_MAX, none: "No changes yet" });
  const recentPanel = parts.panel("Recent changes", h("a", { href: href("activity") }, "All activity"), recent);
  const fullMap = h("a", { href: href("map", "", { group: parameters.group }) }, "Full map");
  const isSmall = cluster.members.length <= SMALL_CLUSTER_MAX;

  const left = [
    problemsPanel(listedProblems()),
    servicesPanel(cluster.services, parameters.q),
    drainsPanel(cluster.members),
    !isSmall && recentPanel,
  ];
  const right = [parts.panel("Cluster", [map.control, fullMap], map.picture), isSmall && recentPanel];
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

  const subject = (/** @type {unknown[]} */ list, /** @type {string} */ noun) =>
    `${plural(list.length, noun)} ${list.length === 1 ? "is" : "are"}`;
  const down = services.filter((service) => service.state === "failed");
  const degraded = services.filter((service) => service.state === "warning");
  const troubled = members.filter(hasProblem);
  const broken = troubled.filter(({ state }) => !["away", "drained", "leaving"].includes(state));

  if (down.length) {
    return [
      "failed",
      `${subject(down, "service")} down${degraded.length ? `, ${number(degraded.length)} degraded` : ""}`,
    ];
  }
  if (degraded.length) return ["warning", `${subject(degraded, "service")} degraded`];
  if (broken.length) return [broken[0].state, `${subject(broken, "member")} not healthy`];

  const list = store.lists.problems;
  if (!list?.document) return list ? ["warning", "The problems are not known"] : ["left", "Loading…"];

  const errors = listedProblems().filter(isError).length;
  if (errors) return ["failed", `${plural(errors, "problem")} ${errors === 1 ? "needs" : "need"} attention`];

  const away = listedProblems().filter(isAway);
  if (away.length) return ["away", `${subject(away, "member")} away`];
  if (troubled.length) return ["drained", `${subject(troubled, "member")} drained or leaving`];
  return ["healthy", services.length ? "All services are healthy" : "All members are healthy"];
}

/** It has no reasons, because those are in the panels around it. @param {Service[]} services @param {string} [query] */
function servicesPanel(services, query) {
  if (!services.length) return parts.panel("Services", null, noServices());

  const { shown, more } = parts.firstRows(search(services, query, serviceTexts));
  return parts.panel(
    "Services",
    (services.length >= SEARCHABLE_MIN || Boolean(query)) && parts.searchBox("Search services", "Name or tag"),
    shown.length ? serviceCards(shown) : parts.empty("No service matches"),
    more,
  );
}

/** What is out of rotation on purpose, and so is not in the list of problems. @param {Member[]} members */
function drainsPanel(members) {
  const subjects = members.flatMap((member) => {
    const problems = member.problems.filter(({ state }) => state === "drained" || state === "leaving");
    return problems.length ? [{ name: member.name, state: problems[0].state, problems }] : [];
  });
  return subjects.length > 0 &&
    parts.panel("Drained or leaving", null, problemList(subjects, DRAINS_MAX, href("members")));
}
