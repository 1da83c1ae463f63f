// All members, as a list or as a map.

import { memberTexts, roundTrip } from "../cluster.js";
import { h } from "../dom.js";
import { clusterMap } from "../map.js";
import * as parts from "../parts.js";
import { href, hrefWith } from "../router.js";
import { number, pairs, plural, search } from "../text.js";

const searchBox = () => parts.searchBox("Search members", "Name, address, state or role=web");

/** @param {Cluster} cluster @param {Route} route */
export function membersView({ members }, { parameters }) {
  // Links of version 0.1.0 have another word.
  const state = parameters.state === "unhealthy" ? "failing" : parameters.state;
  const found = search(members, parameters.q, memberTexts).filter((member) => !state || member.state === state);
  const { shown, more } = parts.firstRows(found);

  const columns = ["Name", "State", "Address", "Services", "Tags", "Version", "Round trip"];
  const none = parts.empty("No member matches", h("a", { href: href("members") }, "Show all members"));
  const size = found.length < members.length ? `${number(found.length)} of ` : "";
  return [
    parts.heading(
      "Members",
      h("span", { role: "status" }, size + plural(members.length, "member")),
      parts.counts(members, (state) => hrefWith({ state, rows: "" }), state),
    ),
    parts.panel("List", searchBox(), found.length ? parts.table("Members", columns, shown.map(memberRow)) : none, more),
  ];
}

/** @param {Member} member */
function memberRow(member) {
  const services = member.instances.map((
    it,
  ) => [h("span.check", null, parts.symbol(it.state), parts.untrusted(it.name)), " "]);
  // The state already shows these two tags of a member that is alive.
  const isState = (/** @type {string} */ tag) => member.status === "alive" && /^(failing=.|drained=true$)/.test(tag);

  return parts.row(
    // Different names can be equal in JSON if they are not UTF-8.
    `${member.addr} ${member.name}`,
    [parts.memberLink(member.name), member.role && h("p.muted", null, "role ", parts.untrusted(member.role))],
    parts.stateWithReasons(member),
    parts.untrusted(member.addr),
    services,
    parts.tags(pairs(member.tags).filter((tag) => !isState(tag))),
    h("span.muted.version", null, parts.untrusted(member.version ?? "–")),
    h("span.muted", null, roundTrip(member)),
  );
}

/** @param {Cluster} cluster @param {Route} route */
export function mapView(cluster, { parameters }) {
  const { control, picture } = clusterMap(cluster, parameters);
  const counts = parts.counts(cluster.members, (state) => href("members", "", { state }));
  return [
    parts.heading("Map", plural(cluster.members.length, "member"), counts),
    parts.panel("Cluster", [searchBox(), control], picture),
  ];
}
