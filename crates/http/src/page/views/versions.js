// The earlier versions of a shared value, and the way back to one.

import { request } from "../api.js";
import { dialogButton } from "../dialog.js";
import { h } from "../dom.js";
import * as parts from "../parts.js";
import { toUse } from "../rights.js";
import { listFor } from "../store.js";
import { clock, printable, printableLines } from "../text.js";

const PREVIEW_MAX = 60;

/** @param {string} key */
export function versionsPanel(key) {
  const list = listFor("versions", key);
  if (!list?.document) {
    const absent = list ? parts.empty("No versions", `The agent reports: ${list.error}.`) : parts.empty("Loading…");
    return parts.panel("Versions", null, absent);
  }

  const [current] = list.document.versions;
  const items = list.document.versions.map((version) => {
    const { number, time, writer } = version;
    const origin = [time ? clock(time) : "Unknown time", writer && [" by ", parts.untrusted(writer)]];
    const action = number === 0 ? h("span.tag", null, "current") : restoreButton(key, version, current);
    return h("li", { key: time }, h("div", null, h("p.muted", null, origin), contentOf(version)), action);
  });
  return parts.panel("Versions", null, h("ol.versions", null, items));
}

/** @param {ValueVersion} version */
const textOf = ({ value, value_base64 }) => value ?? `binary, base64: ${value_base64}`;

/** @param {string} text */
function preview(text) {
  return printable(text.slice(0, PREVIEW_MAX).replace(/\s+/g, " ")) + (text.length > PREVIEW_MAX ? "…" : "");
}

/** @param {ValueVersion} version */
function contentOf(version) {
  const text = textOf(version);
  if (version.deleted || !text) return h("i", null, version.deleted ? "deleted" : "empty");

  const whole = h("pre", null, printableLines(text));
  return text.length > PREVIEW_MAX
    ? h("details", { "aria-label": "Whole value" }, h("summary", null, preview(text)), whole)
    : whole;
}

/** @param {string} key @param {ValueVersion} version @param {ValueVersion} current */
function restoreButton(key, version, current) {
  const { number, time, deleted } = version;

  return dialogButton("Restore", `Restore version ${number}`, {
    title: "Restore a version",
    subject: ["Key ", h("b", null, parts.untrusted(key))],
    effect: deleted ? "this deletes it on all members." : `all members go back to "${preview(textOf(version))}".`,
    confirm: "Restore now",
    isDestructive: true,
    obstacles: () => toUse("value", key),
    async send() {
      const body = JSON.stringify({ key, version: number, time, current_time: current.time });
      const { warning } = await (await request("v1/kv-revert", { method: "POST", body })).json();
      return { result: "Restored.", warning };
    },
  });
}
