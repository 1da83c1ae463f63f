// Sends a query and shows its responses, and fires an event.

import { PageError, readStream, request, REQUEST_TIMEOUT_MS } from "../api.js";
import { ask, closeDialog, dialogPanel } from "../dialog.js";
import { h } from "../dom.js";
import { Form } from "../forms.js";
import * as parts from "../parts.js";
import { howToGrant, isReadOnly, nameField, toUse, toUseAny } from "../rights.js";
import { changed, store } from "../store.js";
import { pairs, payloadText, plural, printable, printableLines, shellWord, words } from "../text.js";
import { timeline } from "../timeline.js";

/** @typedef {"query" | "event"} Message */

const QUERY_SECONDS_MAX = 300;
const EVENTS_SHOWN = 10;

const query = new Form();
const event = new Form();

/** @type {Map<string, Reply>} By node. */
let replies = new Map();

export function sendView() {
  const title = parts.heading(
    "Send",
    "A query collects responses. An event reaches all members. Both run event handlers.",
  );
  if (isReadOnly) {
    const advice = ["To fire events and send queries, set ", parts.code("rpc_auth"), " in the agent's configuration."];
    return [title, h("div.panel", null, parts.empty("This address is read-only", advice))];
  }

  const sent = store.events.filter((it) => it.message).reverse();
  const latest = timeline(sent, { limit: EVENTS_SHOWN, none: "None since this page opened" });
  const queryAdvice = howToGrant("send queries", toUseAny("query"), "p.muted.body");
  const eventAdvice = howToGrant("fire events", toUseAny("event"), "p.muted.body");

  const left = [parts.panel("Query", null, queryAdvice || [queryForm(), responses()]), !queryAdvice && rollingDeploy()];
  const right = [
    parts.panel("Event", null, eventAdvice || eventForm()),
    !store.eventsError && parts.panel("Latest events and queries", null, latest),
  ];
  return [title, dialogPanel(), h("div.columns", null, h("div", null, left), h("div", null, right))];
}

/** The end of a form. It has no button while the login may not send the name. @param {Message} kind @param {Form} form */
function controls(kind, form) {
  const name = form.get("name");
  const advice = name && howToGrant(`send this ${kind}`, toUse(kind, name));
  const submit = h("button.primary", null, kind === "query" ? "Send query" : "Fire event");
  return h("div.actions", null, advice || submit, form.status());
}

/**
 * Asks before a message reaches the whole cluster or a whole role, which Enter in a field is enough for.
 * @param {Message} kind @param {Form} form @param {() => Promise<string>} send
 */
function sendToAll(kind, form, send) {
  const wanted = words(form.get("tags"));
  const isSelected = (/** @type {ListedMember} */ { status, tags }) =>
    status === "alive" && wanted.every((term) => pairs(tags).includes(term));
  const count = store.members?.filter(isSelected).length ?? 0;
  if (count <= 1) return send();

  const values = { ...form.values };
  ask({
    title: wanted.length ? "Send to several members" : "Send to all members",
    subject: [kind === "query" ? "Query " : "Event ", h("b", null, parts.untrusted(values.name))],
    effect: `all ${plural(count, "member")} run their handlers at the same time.`,
    confirm: "Send to all",
    isDestructive: true,
    obstacles: () => toUse(kind, values.name),
    send() {
      if (JSON.stringify(values) !== JSON.stringify(form.values)) {
        throw new PageError("the form has changed; send it again");
      }
      closeDialog();
      form.run(send);
      return { result: "" };
    },
  }, /** @type {HTMLElement} */ (document.activeElement));
  return Promise.resolve("");
}

/** A rolling deploy must not depend on an open tab, so the page only writes its command. */
function rollingDeploy() {
  const tags = words(query.get("tags")).flatMap((tag) =>
    // The form takes a star literally, but -where would match any value.
    tag.match(/^[^=]+=\*$/) ? ["-tag", `${tag.slice(0, -1)}^[*]$`] : ["-where", tag]
  );
  const nodes = words(query.get("nodes")).map((node) => `-node=${node}`);
  const message = [query.get("name") || "NAME", query.get("payload")].filter(Boolean);
  if (message.some((text) => text.startsWith("-"))) message.unshift("--");
  const command = ["serf", "query", "-at-a-time=1", "-stop-on-failure", ...tags, ...nodes, ...message];

  return parts.panel(
    "Rolling deploy",
    null,
    h("div.body", null, [
      h("p.muted", null, "The form reaches all selected members at once. To go one at a time, run this on any member:"),
      h("pre.command", null, printable(command.map(shellWord).join(" "))),
    ]),
  );
}

function queryForm() {
  const namesNodes = words(query.get("nodes")).length > 0;
  return query.markup("Send a query", namesNodes ? sendQuery : () => sendToAll("query", query, sendQuery), [
    query.field("name", "Query name", nameField("query")),
    query.field("payload", "Query payload"),
    query.field("timeout", "Timeout (s)", {
      type: "number",
      min: 0,
      max: QUERY_SECONDS_MAX,
      step: "any",
      placeholder: "auto",
    }),
    query.field("tags", "Only with tags", { placeholder: "key=value …" }),
    query.field("nodes", "Only nodes", { placeholder: "name …" }),
    controls("query", query),
  ]);
}

function eventForm() {
  return event.markup("Fire an event", () => sendToAll("event", event, fireEvent), [
    event.field("name", "Event name", nameField("event")),
    event.field("payload", "Event payload"),
    controls("event", event),
  ]);
}

/** @param {Reply} reply */
const hasFailed = ({ result }) => result?.status === "failed";

/** Failures come first and bare acks last, so that a long list hides the least. @param {Reply} reply */
const rank = (reply) => hasFailed(reply) ? 0 : reply.result || reply.response !== undefined ? 1 : 2;

function responses() {
  const { shown, more } = parts.firstRows([...replies].sort(([, a], [, b]) => rank(a) - rank(b)));
  const rows = shown.map(([node, reply]) => parts.row(node, parts.memberLink(node), outcome(reply)));
  return rows.length > 0 && [parts.table("Responses", ["Member", "Response"], rows), more];
}

/** @param {Reply} reply */
function outcome({ response, result }) {
  if (!result) {
    return response === undefined ? h("span.muted", null, "acknowledged, no response") : h("pre", null, response);
  }

  const { status, reason, output, omitted_bytes } = result;
  const state = status === "ok" ? "healthy" : status === "failed" ? "failed" : "left";
  const text = status === "running" ? "still running at the timeout" : status;
  // Only the response keeps binary data.
  const shown = status === "ok" && response || printableLines(output);
  return [
    h("p.reason", null, parts.badge(state, text), " ", reason && h("bdi.detail", null, printable(reason))),
    omitted_bytes > 0 && h("p.muted", null, `${plural(omitted_bytes, "byte")} left out`),
    shown && h("pre", null, shown),
  ];
}

async function fireEvent() {
  const name = event.get("name");
  await request("v1/events", { method: "POST", body: JSON.stringify({ name, payload: event.get("payload") }) });
  return `Fired "${printable(name)}".`;
}

/**
 * Converts `key=value` terms to expressions for whole values: `role=web` must not reach `role=webmail`.
 * @param {string} text
 */
function tagFilters(text) {
  const filters = new Map();
  for (const term of words(text)) {
    const [, key, value] = term.match(/^([^=]+)=(.+)$/) ?? [];
    if (!key || filters.has(key)) throw new PageError(`invalid tag "${term}": expected key=value, once for each key`);
    filters.set(key, `^${value.replace(/[\\^$.*+?()[\]{}|]/g, "\\$&")}$`);
  }
  return Object.fromEntries(filters);
}

async function sendQuery() {
  replies = new Map();
  const body = JSON.stringify({
    name: query.get("name"),
    payload: query.get("payload"),
    filter_tags: tagFilters(query.get("tags")),
    filter_nodes: words(query.get("nodes")),
    timeout: Number(query.get("timeout")),
    request_ack: true,
    results: true,
  });
  const signal = AbortSignal.timeout(QUERY_SECONDS_MAX * 1000 + REQUEST_TIMEOUT_MS);
  const stream = await request("v1/queries", { method: "POST", body, stream: true, signal });

  let end = "";
  await readStream(stream, (kind, /** @type {Payload & HandlerResult & {end: string}} */ data) => {
    if (kind === "done") end = data.end;
    if (kind === "ack") replies.set(data.from, { ...replies.get(data.from) });
    if (kind === "response") replies.set(data.from, { ...replies.get(data.from), response: payloadText(data) });
    if (kind === "result") replies.set(data.from, { ...replies.get(data.from), result: data });
    changed();
  });
  if (!end || end === "shutdown") throw new PageError("the query was interrupted; responses may be missing");

  const responded = [...replies.values()].filter(({ response }) => response !== undefined).length;
  const failed = [...replies.values()].filter(hasFailed).length;
  const counts = `${plural(replies.size, "node")} reached, ${plural(responded, "response")}`;
  if (failed) throw new PageError(`the query has failed on ${plural(failed, "node")}; ${counts}`);
  return `Done: ${counts}.`;
}
