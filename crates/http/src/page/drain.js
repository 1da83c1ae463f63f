// Begins and ends the drain of a member or of one instance.

import { access, PageError, request } from "./api.js";
import { refresh } from "./connection.js";
import { h } from "./dom.js";
import { Form } from "./forms.js";
import { code, panel, untrusted } from "./parts.js";
import { currentRoute, href } from "./router.js";
import { redraw } from "./store.js";
import { printable } from "./text.js";

// The agent waits for the member. Its error is more exact than a timeout of the page.
const TIMEOUT_MS = 60_000;

/** @type {DrainTask | null} */
let task = null;

/** The view, without its search. */
function currentPlace() {
  const { view, subject } = currentRoute();
  return href(view, subject);
}

/** @param {Member} member */
export function memberDrainButton({ name, status, tags }) {
  if (access === "read-only") {
    return h("span.muted", null, "This address is read-only. To drain, set ", code("rpc_auth"), ".");
  }
  return status === "alive" && drainButton({ node: name, isDrained: tags.drained === "true" });
}

/** The head of the column for `instanceDrainCell`, unless the address is read-only. */
export const DRAIN_COLUMN = access === "read-only" ? [] : ["Drain"];

/** @param {Instance} instance @returns {Content[]} */
export function instanceDrainCell({ node, id, status, weight, isDrained }) {
  if (access === "read-only") return [];

  const isAlive = status !== "failed" && status !== "leaving";
  // The status of an instance with the weight 0 does not show whether it also has a drain.
  return [isAlive && weight > 0 && drainButton({ node, serviceId: id, isDrained })];
}

/** One element has both labels in turn, so that it keeps the focus. @param {DrainTarget} target */
function drainButton(target) {
  const name = printable(target.serviceId ? `${target.serviceId} on ${target.node}` : target.node);
  const attributes = {
    type: "button",
    "aria-label": target.isDrained ? `End drain of ${name}` : `Drain ${name}`,
    onclick: (/** @type {{currentTarget: HTMLElement}} */ event) => begin(target, event.currentTarget),
  };
  return h("button.drain", attributes, target.isDrained ? "End drain" : "Drain");
}

/** The form, and then its result. It is outside the tables, because a row can move or disappear at any time. */
export function drainPanel() {
  if (task?.place !== currentPlace()) return null;
  const current = task;
  const { form, node, serviceId, isDrained, isDone } = current;

  const name = serviceId
    ? ["Service ", h("b", null, untrusted(serviceId)), " on ", h("b", null, untrusted(node))]
    : ["Member ", h("b", null, untrusted(node))];
  // A request that is sent cannot be cancelled.
  const dismiss = !form.isBusy && h("button", { type: "button", onclick: close }, isDone ? "Close" : "Cancel");
  const submit = !isDone && h("button.primary", null, isDrained ? "End drain now" : "Drain now");

  const content = form.markup(isDrained ? "End a drain" : "Begin a drain", () => send(current), [
    h("p", null, name, !isDone && `: ${effectOf(current)}`),
    !isDone && !isDrained && form.field("reason", "Reason (optional)", { placeholder: "At most 200 bytes" }),
    h("div.actions", null, isDrained ? [dismiss, submit] : [submit, dismiss], form.status()),
  ]);
  return panel("Drain", null, content);
}

/** @param {DrainTarget} target */
function effectOf({ serviceId, isDrained }) {
  if (isDrained && serviceId) return "the instance returns to service, unless it fails or its member is drained.";
  if (isDrained) return "its instances return to service, unless they fail or have a drain of their own.";
  return `a drain takes ${serviceId ? "this instance" : "all its instances"} out of service.`;
}

/** @returns {HTMLElement | null} */
const panelElement = () => document.querySelector(".panel[aria-label=Drain]");

/** @param {DrainTarget} target @param {HTMLElement} button */
function begin(target, button) {
  // A running request keeps the panel for its result.
  const place = currentPlace();
  if (!(task?.form.isBusy && task.place === place)) {
    task = { ...target, place, button, form: new Form(), isDone: false };
  }

  redraw();
  /** @type {HTMLElement | null | undefined} */ (panelElement()?.querySelector("input, button"))?.focus();
}

function close() {
  const button = task?.button;
  task = null;
  redraw();
  button?.focus();
}

/** @param {DrainTask} task */
function pathOf({ node, serviceId, form }) {
  // A browser removes these segments from a path, even if they are escaped.
  if (node === "." || node === "..") throw new PageError(`a browser cannot address the member "${node}"`);

  const query = Object.entries({ service: serviceId ?? "", reason: form.get("reason").trim() })
    .filter(([, value]) => value)
    .map(([name, value]) => `${name}=${encodeURIComponent(value)}`)
    .join("&");
  return `v1/members/${encodeURIComponent(node)}/drain${query && `?${query}`}`;
}

/** @param {DrainTask} sent */
async function send(sent) {
  const method = sent.isDrained ? "DELETE" : "PUT";
  const response = await request(pathOf(sent), { method, signal: AbortSignal.timeout(TIMEOUT_MS) });
  /** @type {{drained: boolean, warning?: string}} */
  const { drained, warning } = await response.json();

  sent.isDone = true;
  if (task === sent && panelElement()?.contains(document.activeElement)) sent.button.focus();
  refresh();

  const result = drained ? "Drained." : "Drain ended.";
  return warning ? `${result} Warning: ${printable(warning)}.` : result;
}
