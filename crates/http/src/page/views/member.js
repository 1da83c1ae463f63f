// One member: its state with the reason, its services and checks, its tags, and its history.

import { roundTrip, siteOf } from "../cluster.js";
import { h } from "../dom.js";
import { DRAIN_COLUMN, drainPanel, instanceDrainCell, memberDrainButton } from "../drain.js";
import * as parts from "../parts.js";
import { href } from "../router.js";
import { store } from "../store.js";
import { pairs } from "../text.js";
import { historyOf, timeline } from "../timeline.js";

const CHANGES_MAX = 100;

/** @param {Cluster} cluster @param {Route} route */
export function memberView({ members }, { subject }) {
  const member = members.find(({ name }) => name === subject);
  const site = member && siteOf(member);
  const changes = historyOf((entry) => entry.site ? entry.site === site : entry.node === subject);
  const history = parts.panel(
    "History",
    null,
    timeline(changes, { limit: CHANGES_MAX, none: "No changes yet", hasNames: false }),
  );

  if (!member) {
    const absent = parts.empty("This agent lists no such member", h("a", { href: href("members") }, "See all members"));
    return [
      parts.heading(parts.untrusted(subject), "Member"),
      drainPanel(),
      h("div.panel", null, absent),
      changes.length > 0 && history,
    ];
  }

  const problems = member.problems.length > 0 &&
    parts.panel("Reasons", null, h("div.body", null, parts.reasons(member.problems)));
  return [
    parts.heading(
      [parts.untrusted(member.name), " ", parts.badge(member.state)],
      ["Member at ", parts.untrusted(member.addr)],
      memberDrainButton(member),
    ),
    drainPanel(),
    h(
      "div.columns.member",
      null,
      h("div", null, problems, servicesPanel(member), history),
      h("div", null, details(member)),
    ),
  ];
}

/** @param {Member} member */
function servicesPanel({ instances }) {
  if (!store.instances) return parts.panel("Services", null, parts.awaitedServices());
  if (!instances.length) return parts.panel("Services", null, parts.empty("This member has no services"));

  const rows = instances.map((it) =>
    parts.row(
      it.id,
      [parts.serviceLink(it.name), it.id !== it.name && h("p.muted", null, parts.untrusted(it.id))],
      parts.badge(it.state),
      parts.untrusted(parts.endpoint(it)),
      parts.checks(it.checks.filter((check) => check.scope === "service")),
      parts.tags([...it.tags, ...pairs(it.meta)]),
      ...instanceDrainCell(it),
    )
  );
  return parts.panel(
    "Services",
    null,
    parts.table("Services", ["Service", "State", "Endpoint", "Checks", "Tags", ...DRAIN_COLUMN], rows),
  );
}

/** @param {Member} member */
function details(member) {
  const tags = parts.tags(pairs(member.tags), (q) => href("members", "", { q }));
  // Only instances carry the passing checks of their member.
  const checks = member.instances[0]?.checks.filter((check) => check.scope === "node") ?? [];

  /** @type {[string, Content][]} */
  const rows = [
    ["Status", [member.status, " ", parts.since(member), h("p.muted", null, parts.untrusted(member.reason))]],
    ["Round trip", roundTrip(member)],
    ["Version", member.version ? parts.untrusted(member.version) : h("span.muted", null, "unknown")],
    ["Protocol", `${member.protocol.version}`],
    ["Tags", tags.length ? tags : h("span.muted", null, "none")],
  ];
  if (checks.length) rows.push(["Member checks", parts.checks(checks)]);
  return parts.panel("Details", null, parts.facts(rows));
}
