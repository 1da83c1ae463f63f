// The history and the live events, with a search.

import { h } from "../dom.js";
import { heading, panel, searchBox } from "../parts.js";
import { redraw, store } from "../store.js";
import { search } from "../text.js";
import { allChanges, EVENTS_MAX, timeline } from "../timeline.js";
import { mayStream } from "../windows.js";

/** @type {Change[] | null} The list at the start of a pause. */
let paused = null;

function togglePause() {
  paused = paused ? null : allChanges();
  redraw();
}

function eventsNote() {
  if (store.eventsError) return `Live events are not shown. ${store.eventsError}.`;
  if (!mayStream()) {
    return "Two other windows receive the live events. Click into this one to receive them here.";
  }
  return "";
}

/** @param {Route} route */
export function activityView({ parameters: { q } }) {
  const changes = search(paused ?? allChanges(), q, ({ nodes, text, detail }) => [...nodes, text, detail]);
  const pause = h(
    "label.inline",
    null,
    h("input", { type: "checkbox", checked: Boolean(paused), onchange: togglePause }),
    "Pause",
  );

  const list = timeline(changes, { limit: EVENTS_MAX, none: q ? "Nothing matches" : "No changes yet" });

  return [
    heading(
      "Activity",
      `Failures, deploys, weights, reloads and changed keys, from the agent's history. ${eventsNote()}`,
    ),
    panel(
      "Newest first",
      [searchBox("Search activity", "Member, service or event"), pause],
      // A screen reader would otherwise read every change of a large cluster aloud.
      h("div", { role: "log", "aria-live": "off", "aria-label": "Activity" }, list),
      changes.length > EVENTS_MAX &&
        h("p.more", null, `The list has at most ${EVENTS_MAX} lines. Search to find older ones.`),
    ),
  ];
}
