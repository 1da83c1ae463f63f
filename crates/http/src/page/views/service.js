// One service: its instances, and its history.

import { metadata, siteOf } from "../cluster.js";
import { dialogPanel } from "../dialog.js";
import { h } from "../dom.js";
import { ACTIONS_COLUMN, instanceActions } from "../maintenance.js";
import * as parts from "../parts.js";
import { href, hrefWith } from "../router.js";
import { listFor, store } from "../store.js";
import { compare, groupBy, number, percent, plural, search } from "../text.js";
import { historyOf, timeline } from "../timeline.js";

const CHANGES_MAX = 20;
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
    return [parts.heading(parts.untrusted(subject), "Service"), dialogPanel(), h("div.panel", null, absent)];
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
    instancesPanel(search(instances, parameters.q, textsOf), totalWeight),
    parts.panel("History", null, timeline(changesOf(service), { limit: CHANGES_MAX, none: "No changes yet" })),
  ];
}

/** How clients find the service, and what runs where. @param {Service} service */
function discoveryPanel({ name, version, minimum, available, instances }) {
  const dnsName = DNS_LABEL.test(name) && `${name}.service.${store.summary?.dns_domain}`;
  const local = listFor("local", name)?.document;

  /** @type {[string, Content][]} */
  const rows = [["DNS name", dnsName ? parts.code(dnsName) : "none, because the name is not a valid host name"]];
  if (version) rows.push(["Version", parts.untrusted(version)]);
  if (minimum) {
    const shortfall = available < minimum && parts.badge("warning", `only ${number(available)} available`);
    rows.push(["Minimum", [plural(minimum, "instance"), " ", shortfall]]);
  }
  if (store.summary?.site) rows.push(["Sites", sitesOf(instances)]);
  if (Array.isArray(local)) rows.push(["Local group", [sitesOf(local), dnsName && parts.code(`local.${dnsName}`)]]);
  return h("section.panel", { "aria-label": "Discovery" }, parts.facts(rows));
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
  it.problems[0]?.label ?? "",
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
      ...instanceActions(it),
    )
  );

  const columns = ["Member", "State", "Endpoint", "Weight", "Checks", "Tags and metadata", ...ACTIONS_COLUMN];
  const list = rows.length ? parts.table("Instances", columns, rows) : parts.empty("No instance matches");
  return parts.panel("Instances", parts.searchBox("Search instances", "Member, state, tag or key=value"), list, more);
}

/** The changes of the service, and those of its members and sites that affect all their services. @param {Service} service */
function changesOf({ name, instances }) {
  const nodes = new Set(instances.map((instance) => instance.node));
  const sites = new Set(store.members?.filter((member) => nodes.has(member.name)).map(siteOf));
  return historyOf(({ service, site, node, change, reason }) => {
    if (site) return sites.has(site);
    if (service) return service.toLowerCase() === name;
    return nodes.has(node) && !(change === "joined" && reason === "new member");
  });
}
