// Asks before a change, and then shows its result. It is outside the tables, because a row can move or disappear.

import { PageError, request } from "./api.js";
import { refresh } from "./connection.js";
import { h } from "./dom.js";
import { Form } from "./forms.js";
import { howToGrant, may } from "./rights.js";
import { currentRoute, href } from "./router.js";
import { redraw } from "./store.js";
import { printable } from "./text.js";

// The agent waits for the member. Its error is more exact than a timeout of the page.
const MEMBER_TIMEOUT_MS = 60_000;

/** @type {OpenDialog | null} */
let open = null;

/** The view, without its search. */
function currentPlace() {
  const { view, subject } = currentRoute();
  return href(view, subject);
}

const element = () => document.querySelector(".dialog");

/**
 * The button that opens a dialog, unless the login may not make its change.
 * @param {string} text @param {string} label Also names the target. @param {Dialog} dialog
 */
export function dialogButton(text, label, dialog) {
  if (!may(dialog.obstacles())) return null;

  const onclick = (/** @type {{currentTarget: HTMLElement}} */ event) => ask(dialog, event.currentTarget);
  return h("button.action", { type: "button", "aria-label": printable(label), onclick }, text);
}

/** @param {Dialog} dialog @param {HTMLElement} opener */
export function ask(dialog, opener) {
  // A running request keeps the panel for its result.
  const place = currentPlace();
  if (!(open?.form.isBusy && open.place === place)) {
    open = { ...dialog, place, opener, form: new Form(), isDone: false };
    open.form.values = { ...dialog.values };
  }

  redraw();
  /** @type {HTMLElement | null | undefined} */ (element()?.querySelector("input, button"))?.focus();
}

export function closeDialog() {
  const opener = open?.opener;
  open = null;
  redraw();
  opener?.focus();
}

export function dialogPanel() {
  if (open?.place !== currentPlace()) return null;
  const current = open;
  const { title, subject, effect, fields, confirm, isDestructive, form, isDone } = current;

  // A request that is sent cannot be cancelled.
  const dismiss = !form.isBusy && h("button", { type: "button", onclick: closeDialog }, isDone ? "Close" : "Cancel");
  const obstacles = isDone ? [] : current.obstacles();
  const submit = !isDone && may(obstacles) && h(isDestructive ? "button.danger" : "button.primary", null, confirm);

  const content = form.markup(title, () => send(current), [
    h("p", null, subject, !isDone && `: ${effect}`),
    !isDone && fields?.(form),
    howToGrant("make this change", obstacles),
    // Without a field, Cancel gets the focus, so that a second Enter changes nothing.
    h("div.actions", null, fields ? [submit, dismiss] : [dismiss, submit], form.status()),
  ]);
  return h("section.panel.dialog", { "aria-label": title }, h("div.panel-head", null, h("h2", null, title)), content);
}

/** @param {OpenDialog} sent */
async function send(sent) {
  const { result, warning } = await sent.send(sent.form);

  sent.isDone = true;
  if (open === sent && element()?.contains(document.activeElement)) sent.opener.focus();
  refresh();
  return warning ? `${result} Warning: ${printable(warning)}.` : result;
}

/**
 * Sends a request to `v1/members/NODE`, followed by `suffix`. Empty parameters are left out.
 * @param {string} method @param {string} node @param {string} suffix @param {Record<string, string>} parameters
 */
export function changeMember(method, node, suffix, parameters) {
  // A browser removes these segments from a path, even if they are escaped.
  if (node === "." || node === "..") throw new PageError(`a browser cannot address the member "${node}"`);

  const query = new URLSearchParams(Object.entries(parameters).filter(([, value]) => value));
  const signal = AbortSignal.timeout(MEMBER_TIMEOUT_MS);
  return request(`v1/members/${encodeURIComponent(node)}${suffix}?${query}`, { method, signal });
}
