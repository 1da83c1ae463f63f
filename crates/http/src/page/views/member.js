// One member: its state with the reason, its services and checks, its tags, and its history.

import { listedProblems, metadata, roundTrip, siteOf } from "../cluster.js";
import { dialogPanel } from "../dialog.js";
import { h } from "../dom.js";
import { actionsColumn, memberAction, removeAction } from "../maintenance.js";
import * as parts from "../parts.js";
import { problemsPanel } from "../problems.js";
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

  // The reasons already have the failing checks.
  const listed = listedProblems().filter(({ node, code }) =>
    node === subject && !/^(check|service)-failing$/.test(code)
  );
  const isDown = listed.some(({ code }) => code === "member-down");

  if (!member) {
    const absent = parts.empty("This agent lists no such member", h("a", { href: href("members") }, "See all members"));
    return [
      parts.heading(parts.untrusted(subject), "Member", isDown && removeAction(subject)),
      dialogPanel(),
      problemsPanel(listed),
      h("div.panel", null, absent),
      changes.length > 0 && history,
    ];
  }

  const others = member.problems.filter(({ state }) => !(isDown && (state === "failed" || state === "unreachable")));
  const reasons = others.length > 0 && parts.panel("Reasons", null, h("div.body", null, parts.reasons(others)));
  return [
    parts.heading(
      [parts.untrusted(member.name), " ", parts.stateBadge(member)],
      ["Member at ", parts.untrusted(member.addr)],
      memberAction(member),
    ),
    dialogPanel(),
    h(
      "div.columns.member",
      null,
      h("div", null, problemsPanel(listed), reasons, servicesPanel(member), history),
      h("div", null, details(member)),
    ),
  ];
}

/** @param {Member} member */
function servicesPanel({ instances }) {
  if (!store.instances) return parts.panel("Services", null, parts.awaitedServices());
  if (!instances.length) return parts.panel("Services", null, parts.empty("This member has no services"));

  const actions = actionsColumn(instances);
  const rows = instances.map((it) =>
    parts.row(
      it.id,
      [parts.serviceLink(it.name), it.id !== it.name && h("p.muted", null, parts.untrusted(it.id))],
      parts.stateBadge(it),
      [parts.untrusted(parts.endpoint(it)), parts.installedVersion(it)],
      parts.checks(it.checks.filter((check) => check.scope === "service"), it),
      parts.tags([...it.tags, ...metadata(it)]),
      ...actions.cell(it),
    )
  );
  return parts.panel(
    "Services",
    null,
    parts.table("Services", ["Service", "State", "Endpoint", "Checks", "Tags", ...actions.head], rows),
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
  if (member.role) rows.push(["Role", parts.untrusted(member.role)]);
  if (checks.length) rows.push(["Member checks", parts.checks(checks, member)]);
  return parts.panel("Details", null, parts.facts(rows));
}
