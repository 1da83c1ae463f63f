// One service: its deploy, its instances, and its history.

import { listedProblems, metadata } from "../cluster.js";
import { dialogPanel } from "../dialog.js";
import { h } from "../dom.js";
import { actionsColumn, missingActions } from "../maintenance.js";
import * as parts from "../parts.js";
import { hiddenErrors, problemEntry } from "../problems.js";
import { href, hrefWith } from "../router.js";
import { listFor, store } from "../store.js";
import { compare, groupBy, number, percent, plural, search } from "../text.js";
import { changesIn, timeline } from "../timeline.js";

const CHANGES_MAX = 20;
const NAMES_MAX = 8;
// The problems whose remedy is the next step of a deploy.
const DEPLOY_CODES = ["deploy-failed", "deploy-unfinished", "version-outdated", "deploy-missing"];
const DEPLOY_PROBLEMS_MAX = 4;
// The ports and the tags in the heading.
const LISTED_MAX = 20;
// A service with Consul's definition can have any name.
const DNS_LABEL = /^[a-z0-9][\w-]{0,62}$/;

/** @param {Cluster} cluster @param {Route} route */
export function serviceView({ services }, { subject, parameters }) {
  const service = services.find(({ name }) => name === subject.toLowerCase());
  if (!service) {
    const all = h("a", { href: href("services") }, "See all services");
    const absent = store.instances ? parts.empty("No member has this service", all) : parts.awaitedServices();
    const heading = parts.heading(parts.untrusted(subject), "Service");
    const hasPast = Boolean(listFor("history", subject.toLowerCase())?.document?.entries.length);
    return [heading, dialogPanel(), h("div.panel", null, absent), hasPast && historyPanel(subject.toLowerCase())];
  }

  const { name, state, available, instances } = service;
  const ports = distinct(instances.flatMap(({ port }) => port === null ? [] : [`${port}`]));
  const tags = parts.tags(distinct(instances.flatMap((it) => it.tags)), (q) => hrefWith({ q }));
  const subtitle = [
    "Service",
    ports.length > 0 && ` · ${ports.length > 1 ? "ports" : "port"} ${ports.join(", ")}`,
    " ",
    tags,
  ];
  const count = h("p", null, h("b", null, number(available)), ` of ${plural(instances.length, "instance")} available`);
  const totalWeight = instances.reduce((sum, it) => sum + (it.available ? it.weight : 0), 0);

  return [
    parts.heading(
      [parts.symbol(state), parts.untrusted(name)],
      subtitle,
      h("div.share", null, count, parts.bar(instances)),
    ),
    dialogPanel(),
    discoveryPanel(service),
    deployPanel(service),
    instancesPanel(search(instances, parameters.q, textsOf), totalWeight),
    historyPanel(name),
  ];
}

/** How clients find the service. @param {Service} service */
function discoveryPanel({ name, minimum, available, spares, instances }) {
  const dnsName = DNS_LABEL.test(name) && `${name}.service.${store.summary?.dns_domain}`;
  const local = listFor("local", name)?.document;

  /** @type {[string, Content][]} */
  const rows = [["DNS name", dnsName ? parts.code(dnsName) : "none, because the name is not a valid host name"]];
  if (minimum) {
    const counted = spares < available ? "available and healthy" : "available";
    const shortfall = spares < minimum && parts.badge("warning", `only ${number(spares)} ${counted}`);
    rows.push(["Minimum", [plural(minimum, "instance"), " ", shortfall]]);
  }
  if (store.summary?.site) rows.push(["Sites", sitesOf(instances)]);
  if (Array.isArray(local)) rows.push(["Local group", [sitesOf(local), dnsName && parts.code(`local.${dnsName}`)]]);
  return h("section.panel", { "aria-label": "Discovery" }, parts.facts(rows));
}

/** Which servers run which version, and what to do about a deploy that has not finished. @param {Service} service */
function deployPanel({ name, version, instances }) {
  const deployed = instances.filter((it) => it.deploy);
  if (!version && !deployed.length) return null;

  const groups = [...groupBy(deployed, (it) => `${it.deploy} ${it.version ?? ""}`)].sort(([a], [b]) => compare(a, b));
  /** @type {[Content, Content][]} */
  const rows = groups.map(([, group]) => [stageOf(group[0]), serversOf(group)]);
  if (version) rows.push(["Last complete deploy", parts.untrusted(version)]);

  const problems = listedProblems().filter((it) =>
    DEPLOY_CODES.includes(it.code) && it.service?.toLowerCase() === name
  );
  // Many servers can have the same problem, which must not hide another kind.
  const perCode = [...groupBy(problems, ({ code }) => code).values()].map((all) => all.slice(0, DEPLOY_PROBLEMS_MAX));
  const steps = problems.length > 0 && h("ul.findings", null, perCode.flat().map(problemEntry));
  return parts.panel("Deploy", null, parts.facts(rows), steps);
}

/** @param {Instance} instance */
function stageOf({ deploy, version }) {
  const name = version ? parts.untrusted(version) : "an unknown version";
  if (deploy === "failed") return [parts.symbol("failing"), "Failed to install ", name];
  if (deploy === "deploying") return [parts.symbol("drained"), "Installing ", name];
  if (deploy === "waiting") return [parts.symbol("drained"), "Waiting for its version"];
  return [parts.symbol("healthy"), "Running ", name];
}

/** @param {Instance[]} instances */
function serversOf(instances) {
  const names = [...new Set(instances.map((it) => it.node))].sort(compare);
  const available = instances.filter((it) => it.available).length;
  const share = ` · ${number(available)} of ${number(instances.length)} in rotation`;
  return [parts.memberLinks(names, NAMES_MAX), h("span.muted", null, share)];
}

/** Each site with the number of its available instances. @param {ListedInstance[]} instances */
function sitesOf(instances) {
  const sites = [...groupBy(instances, ({ site = "" }) => site)].sort(([a], [b]) => compare(a, b));
  return sites.map(([site, own]) => {
    const link = h("a", { href: hrefWith({ q: `site=${site}` }) }, parts.untrusted(site));
    return [
      h("span.check", null, link, ` ${number(own.filter((it) => it.available).length)} of ${number(own.length)}`),
      " ",
    ];
  });
}

/** @param {string[]} texts */
const distinct = (texts) => [...new Set(texts)].sort(compare).slice(0, LISTED_MAX);

/** @param {Instance} it */
const textsOf = (
  it,
) => [
  it.node,
  it.id,
  parts.endpoint(it),
  it.state,
  it.status,
  it.site ? `site=${it.site}` : "",
  it.version ? `version=${it.version}` : "",
  it.problems[0]?.text ?? "",
  ...it.tags,
  ...metadata(it),
];

/** The weight, and its share among the available instances. @param {Instance} instance @param {number} total */
function weightOf({ weight, available }, total) {
  const share = available && total > 0 && ` · ${percent(weight, total)}`;
  return h("span.weight", null, number(weight), h("span.muted", null, share));
}

/** @param {Instance[]} instances @param {number} totalWeight */
function instancesPanel(instances, totalWeight) {
  const { shown, more } = parts.firstRows(instances);
  const actions = actionsColumn(shown);
  const rows = shown.map((it) =>
    parts.row(
      JSON.stringify([it.id, it.node]),
      [parts.memberLink(it.node), it.id !== it.name && h("p.muted", null, parts.untrusted(it.id))],
      parts.stateWithReasons(it),
      [
        parts.untrusted(parts.endpoint(it)),
        it.site && h("p.muted", null, "site ", parts.untrusted(it.site)),
        parts.installedVersion(it),
      ],
      weightOf(it, totalWeight),
      parts.checks(it.checks, it),
      parts.tags([...it.tags, ...metadata(it)]),
      ...actions.cell(it),
    )
  );

  const columns = ["Member", "State", "Endpoint", "Weight", "Checks", "Tags and metadata", ...actions.head];
  const list = rows.length ? parts.table("Instances", columns, rows) : parts.empty("No instance matches");
  const box = parts.searchBox("Search instances", "Member, state, tag or key=value");
  const failing = shown.find(({ state }) => state === "failing");
  const notes = [failing && hiddenErrors(failing.node, "p.more"), missingActions(shown)];
  return parts.panel("Instances", box, list, more, notes);
}

/** The agent selects the entries, so they are those of `serf history -service`. @param {string} name */
function historyPanel(name) {
  const { document, error } = listFor("history", name) ?? {};
  const list = document
    ? timeline(changesIn(document.entries), { limit: CHANGES_MAX, none: "No changes yet" })
    : parts.empty(error ? "The history is not available" : "Loading…", error && `The request failed: ${error}.`);
  return parts.panel("History", null, list);
}
