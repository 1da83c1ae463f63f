// The shared values: folders, a search, and one value with its editor.

import { PageError, request, statusOf } from "../api.js";
import { refresh } from "../connection.js";
import { dialogPanel } from "../dialog.js";
import { h } from "../dom.js";
import { Form } from "../forms.js";
import * as parts from "../parts.js";
import { howToGrant, may, nameField, toUse, toUseAny } from "../rights.js";
import { href } from "../router.js";
import { redraw, store } from "../store.js";
import { age, clock, groupBy, plural, printable, printableLines } from "../text.js";
import { versionsPanel } from "./versions.js";

const PREVIEW_MAX = 80;

const form = new Form();

/**
 * What the user is doing to the key `subject`. `original` is its value at the start.
 * @type {{action: "create" | "edit" | "delete", subject: string, original?: string} | null}
 */
let task = null;
/** The key that `form.message` is about. */
let reported = "";

/** @param {Route} route */
export function valuesView({ subject, parameters }) {
  const { values, valuesError } = store;
  if (!values) {
    const waiting = valuesError
      ? parts.empty("Values are not available", parts.withCommands(`The agent reports: ${valuesError}.`))
      : parts.empty("Loading…");
    return [parts.heading("Key-value store", ""), h("div.panel", null, waiting)];
  }

  if (task?.subject !== subject) task = null;
  if (reported !== subject && !task) form.message = "";

  const folder = parameters.in ?? folderOf(subject);
  // The panel of a selected key has its own advice.
  const create = may(toUseAny("value"))
    ? button("New value", () => begin("create", subject, { key: folder }))
    : !subject && howToGrant("write values", toUseAny("value"));
  const keys = parts.panel(
    "Keys",
    parts.searchBox("Search values", "Key or value"),
    list(values, folder, subject, parameters.q),
  );
  const detail = valuePanel(values.find(({ key }) => key === subject), subject);
  const versions = subject && task?.action !== "create" && versionsPanel(subject);

  return [
    parts.heading(
      "Key-value store",
      `${plural(values.length, "key")}. Every member has a copy. The last write wins.`,
      create,
    ),
    dialogPanel(),
    detail ? h("div.columns.values", null, h("div", null, keys), h("div", null, detail, versions)) : keys,
  ];
}

/** @param {string} key */
const folderOf = (key) => key.slice(0, key.lastIndexOf("/") + 1);

/** @param {string} text @param {() => void} onclick */
const button = (text, onclick, style = "") => h(`button${style}`, { key: text, type: "button", onclick }, text);

/** @param {SharedValue[]} values @param {string} folder @param {string} selected @param {string} [query] */
function list(values, folder, selected, query) {
  if (!values.length && !query) {
    return parts.empty("No values yet", "Try ", parts.code("serf kv put flags/dark-mode on"));
  }

  // A search covers all folders.
  const prefix = query ? "" : folder;
  const text = query?.toLowerCase() ?? "";
  const found = values.filter(({ key, value = "" }) =>
    query ? key.toLowerCase().includes(text) || value.toLowerCase().includes(text) : key.startsWith(folder)
  );
  const groups = groupBy(
    found,
    ({ key }) => query ? key : key.slice(0, key.indexOf("/", folder.length) + 1 || undefined),
  );
  const { shown, more } = parts.firstRows([...groups]);

  const items = shown.map(([path, inside]) => {
    const isFolder = !query && path !== folder && path.endsWith("/");
    const target = isFolder ? href("values", "", { in: path }) : href("values", path, { q: query ?? "" });
    const preview = isFolder
      ? plural(inside.length, "key")
      : inside[0].value?.slice(0, PREVIEW_MAX).replace(/\s+/g, " ") ?? "binary";
    const attributes = {
      href: target,
      "aria-current": !isFolder && path === selected && "true",
      "data-folder": isFolder,
    };
    const name = parts.untrusted(path.slice(prefix.length) || path);
    return h("li", { key: path }, h("a", attributes, name, " ", h("bdi.detail", null, printable(preview))));
  });
  const deleted = query && h("a", { href: href("values", query) }, "Look for a deleted key with this name");
  return [
    prefix && trail(prefix),
    items.length ? h("ul.key-list", null, items) : parts.empty("No key matches", deleted),
    more,
  ];
}

/** Links to the folders that contain this one. @param {string} folder */
function trail(folder) {
  const names = folder.match(/[^/]*\/|[^/]+$/g) ?? [];
  const links = names.map((name, index) =>
    h("a", { href: href("values", "", { in: names.slice(0, index + 1).join("") }) }, parts.untrusted(name))
  );
  return h("nav.trail", { "aria-label": "Folder" }, h("a", { href: href("values") }, "All keys"), links);
}

/** @param {SharedValue | undefined} entry @param {string} key */
function valuePanel(entry, key) {
  if (task?.action === "create") return parts.panel("New value", null, editor(entry));
  if (!key) return null;

  const name = h("h3.key", null, parts.untrusted(key));
  if (task?.action === "edit") return parts.panel("Value", null, name, editor(entry));

  const advice = howToGrant("change this key", toUse("value", key));
  if (!entry) {
    return parts.panel(
      "Value",
      null,
      name,
      parts.empty("This key does not exist"),
      h("div.actions.body", null, advice, form.status()),
    );
  }

  const text = entry.value === undefined ? `binary, base64: ${entry.value_base64}` : printableLines(entry.value);
  const content = text ? h("pre.value", null, text) : parts.empty("The value is empty");
  const controls = h("div.actions.body", null, advice || actions(entry), form.status());
  return parts.panel("Value", null, name, content, origin(entry), controls);
}

/** The writer and the time of a value. @param {SharedValue} entry */
function origin({ writer, time }) {
  const date = h("time", { title: new Date(time).toString() }, `${clock(time)} · ${age(time)}`);
  return h("div.body.muted", null, "Written", writer && [" by ", parts.memberLink(writer)], " at ", date);
}

/** @param {SharedValue} entry */
function actions({ key, value }) {
  if (task) {
    return [button("Cancel", cancel), button("Delete on all members", () => form.run(() => remove(key)), ".danger")];
  }

  // A text area would change carriage returns.
  const isEditable = value !== undefined && !value.includes("\r");
  return [
    isEditable && button("Edit", () => begin("edit", key, { key, value })),
    button("Delete", () => begin("delete", key, {})),
    !isEditable && h("span.muted", null, "Change these bytes with ", parts.code("serf kv put"), "."),
  ];
}

/** @param {SharedValue | undefined} entry */
function editor(entry) {
  const isOutdated = task?.action === "edit" && entry?.value !== task.original;
  const obstacles = form.get("key") ? toUse("value", form.get("key")) : toUseAny("value");
  const submit = may(obstacles) && h("button.primary", null, "Save");

  return form.markup("Edit a value", save, [
    task?.action === "create" && form.field("key", "Key", nameField("value")),
    form.field("value", "Value", { rows: 12 }, "textarea"),
    isOutdated &&
    h(
      "p.cause",
      { role: "alert", "data-state": "warning" },
      "This value has changed meanwhile. Saving replaces that change.",
    ),
    howToGrant("save this key", obstacles),
    h("div.actions", null, submit, button("Cancel", cancel), form.status()),
  ]);
}

/** @param {"create" | "edit" | "delete"} action @param {string} subject @param {Form["values"]} values */
function begin(action, subject, values) {
  task = { action, subject, original: values.value };
  form.values = values;
  form.message = "";
  redraw();
  focusControl();
}

function cancel() {
  task = null;
  form.message = "";
  redraw();
  focusControl();
}

function focusControl() {
  /** @type {HTMLElement | null} */ (document.querySelector(".values > :last-child :is(input, textarea, button)"))
    ?.focus();
}

/** Browsers and proxies remove `..` and `//` from a path, so the key is a parameter. @param {string} key */
const pathOf = (key) => `v1/kv/-?full_key=${encodeURIComponent(key)}`;

async function save() {
  const key = form.get("key");
  if (task?.action === "create" && store.values?.some((entry) => entry.key === key)) {
    throw new PageError("this key exists; select it to edit its value");
  }

  // A write without the flags would reset them. The list has them as a number, which JavaScript rounds.
  const current = task?.action === "edit" && await request(pathOf(key)).catch((error) => {
    if (statusOf(error) !== 404) throw error;
  });
  const flags = current ? current.headers.get("X-Serf-Flags") ?? "0" : "0";

  const response = await request(`${pathOf(key)}&flags=${flags}`, { method: "PUT", body: form.get("value") });
  return finish(key, "Saved.", await response.json());
}

/** @param {string} key */
async function remove(key) {
  const response = await request(pathOf(key), { method: "DELETE" });
  return finish(key, "Deleted.", await response.json());
}

/** @param {string} key @param {string} result @param {{warning?: string}} response */
function finish(key, result, { warning }) {
  if (task?.action === "create") location.hash = href("values", key);
  task = null;
  reported = key;
  refresh();
  return warning ? `${result} Warning: ${warning}.` : result;
}
