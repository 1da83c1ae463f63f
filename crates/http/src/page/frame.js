// What surrounds each view: the navigation, the state of the connection, and the warnings.

import { access, logOut } from "./api.js";
import { listedProblems } from "./cluster.js";
import { h } from "./dom.js";
import { badge, code, symbol, untrusted } from "./parts.js";
import { isReadOnly } from "./rights.js";
import { href } from "./router.js";
import { store } from "./store.js";
import { clock, printable } from "./text.js";

/** The title of each view, by its name in the URL. */
export const TITLES = new Map([
  ["", "Overview"],
  ["problems", "Problems"],
  ["services", "Services"],
  ["members", "Members"],
  ["map", "Map"],
  ["values", "Values"],
  ["activity", "Activity"],
  ["send", "Send"],
  ["help", "Help"],
]);

/** The overview links to the map and to all problems. */
const TABS = ["", "services", "members", "values", "activity", "send"];

const CONNECTIONS = {
  connecting: badge("left", "Connecting"),
  live: badge("healthy", "Live"),
  stale: badge("unreachable", "Stale"),
  lost: badge("failed", "Disconnected"),
  login: badge("left", "Not connected"),
};

const TEMPLATE_STEPS = new Map([
  ["join", "The agent has found no other member yet."],
  ["needs", "Too few members or instances are available."],
  ["render", "It cannot be rendered."],
  ["write", "The file cannot be written."],
  ["check", "Its check rejects the new file."],
  ["then", "The file is new, but its command fails."],
]);

// Only a listener on loopback has full access, so the page has come from another host through a proxy.
const IS_EXPOSED = access === "full" && !/^(localhost|127(\.\d+){3}|0\.0\.0\.0|\[::1\])$/.test(location.hostname);

/** @param {Route} route */
export function header({ view }) {
  const selected = TABS.includes(view) || view === "help" ? view : "";
  const links = TABS.map((name) =>
    h("a", { href: href(name), "aria-current": name === selected && "page" }, TITLES.get(name))
  );

  const { summary, connection } = store;
  const agent = summary && connection !== "login" && [
    h(
      "span",
      { id: "agent", title: `Serfdom ${summary.version}` },
      h("span", null, "Agent "),
      h("b", null, untrusted(summary.node)),
    ),
    summary.encryption === "enforced" && h("span.tag", null, "encrypted"),
    isReadOnly && h("span.tag", null, "read-only"),
  ];
  const help = connection !== "login" && [
    h("a", { href: href("help"), "aria-current": view === "help" && "page" }, "Help"),
    access === "token" && h("a", { href: href(""), onclick: logOut }, "Log out"),
  ];
  return h(
    "header",
    null,
    h("span.brand", null, h("i"), "Serfdom"),
    connection !== "login" && h("nav", { "aria-label": "Views" }, links),
    h("div.agent", null, agent, h("span", { id: "connection", role: "status" }, CONNECTIONS[connection]), help),
  );
}

/** @param {string} id @param {State} state @param {string} title @param {Content[]} text */
function banner(id, state, title, ...text) {
  return h(
    "div.banner",
    { key: id, id, "data-state": state },
    symbol(state),
    h("p", null, h("b", null, title), " ", text),
  );
}

export function alert() {
  return h("div.alert", { role: "alert" }, staleBanner());
}

function staleBanner() {
  const { connection, error, updatedAt } = store;
  const age = updatedAt ? `The data is stale: the last update was at ${clock(updatedAt)}. ` : "";
  if (connection === "lost") return banner("stale", "failed", `Disconnected: ${error}.`, age, "Reconnecting…");
  return connection === "stale" && banner("stale", "unreachable", "The agent's response is late.", age);
}

/** @param {string} site */
function lostSite(site) {
  return banner(`lost-site-${site}`, "unreachable", `The site ${printable(site)} does not answer.`, [
    "This agent cannot reach ",
    h("a", { href: href("members", "", { q: `site=${site}` }) }, "its members"),
    ". Check the link between the sites.",
  ]);
}

/** @param {{file: string, step: string}} template */
function failingTemplate({ file, step }) {
  return banner(`template-${file}`, "failing", `The template for ${printable(file)} fails.`, [
    TEMPLATE_STEPS.get(step),
    " Run ",
    code("serf doctor"),
    " on the agent's machine for the error and its remedy.",
  ]);
}

/** @param {Route} route */
export function warnings({ view }) {
  // A view with the list of problems needs no banner for them.
  const shown = view === "" || view === "problems" ? listedProblems() : [];
  const lacks = (/** @type {string} */ code) =>
    !shown.some((it) => it.code === code && it.node === store.summary?.node);

  const { encryption, awaits, cut_off, possibly_stale, lost_sites = [], failing_templates = [] } = store.summary ?? {};
  return h("div.warnings", { role: "status" }, [
    IS_EXPOSED && banner("exposed", "failed", "This agent accepts writes from the proxy without a token.", [
      "Let the proxy send ",
      code("Host: proxy.localhost"),
      " to make it read-only, or set ",
      code("rpc_auth"),
      ".",
    ]),
    awaits === "members" && lacks("not-joined") &&
    banner("incomplete", "unreachable", "This agent does not know its cluster yet.", [
      "Members and services may be missing. If this lasts, run ",
      code("serf doctor"),
      " on its machine.",
    ]),
    possibly_stale && lacks("values-unconfirmed") &&
    banner("stale", "unreachable", "This agent serves possibly stale data.", [
      "Most of its cluster has not answered since it started. ",
      code("serf status"),
      " names the absent members.",
    ]),
    cut_off && lacks("cut-off") && banner("cut-off", "failed", "This agent is cut off.", [
      "It reaches no peer, so the members that it lists as failed are probably running. Open the page of another agent.",
    ]),
    lacks("site-lost") && lost_sites.map(lostSite),
    lacks("template-failing") && failing_templates.map(failingTemplate),
    encryption === "off" && banner("encryption", "warning", "This cluster is not encrypted.", [
      "Any host that reaches a member can join it. Create a key with ",
      code("serf keygen"),
      ", and set ",
      code("encrypt_key"),
      " on all members.",
    ]),
    encryption === "partial" && banner("encryption", "warning", "This agent still allows unencrypted messages.", [
      "When all members have the key, set ",
      code("gossip_verify_outgoing"),
      " to true on all of them, and then ",
      code("gossip_verify_incoming"),
      ".",
    ]),
  ]);
}
