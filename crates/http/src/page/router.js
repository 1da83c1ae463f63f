// The view and its parameters are in the fragment of the URL: `#/VIEW/SUBJECT?PARAMETERS`.

import { redraw } from "./store.js";

/** @returns {Route} */
export function currentRoute() {
  const [, view = "", subject = "", query = ""] = location.hash.match(/^#\/([^/?]*)\/?([^?]*)\??(.*)$/) ?? [];
  return { view, subject: decode(subject), parameters: Object.fromEntries(new URLSearchParams(query)) };
}

/** A URL that was typed can have a lone `%`. @param {string} text */
function decode(text) {
  try {
    return decodeURIComponent(text);
  } catch {
    return text;
  }
}

/** @param {string} view @param {string} [subject] @param {Record<string, string>} [parameters] */
export function href(view, subject = "", parameters) {
  const path = subject && `/${encodeURIComponent(subject).replaceAll("%2F", "/")}`;
  const query = parameters ? String(new URLSearchParams(Object.entries(parameters).filter(([, value]) => value))) : "";
  return `#/${view}${path}${query && `?${query.replaceAll("%3D", "=").replaceAll("%3A", ":")}`}`;
}

/** The current URL with other parameters. An empty value removes one. @param {Record<string, string>} changes */
export function hrefWith(changes) {
  const { view, subject, parameters } = currentRoute();
  return href(view, subject, { ...parameters, ...changes });
}

/** A search gets one entry in the browser's history, not one for each letter. @param {string} query */
export function setSearch(query) {
  const url = hrefWith({ q: query });
  if (currentRoute().parameters.q && query) history.replaceState(history.state, "", url);
  else history.pushState({}, "", url);
  redraw();
}
