// Starts the page, and draws the view that the URL names.
//
// Data flows one way: connection.js fills store.js, cluster.js derives the states, rights.js says what the login may
// do, each file in views/ describes elements, and dom.js updates the document. A new file needs a line in ../page.rs.

import { access, hasToken } from "./api.js";
import { currentCluster, hasProblem, isError, listedProblems } from "./cluster.js";
import { follow, refresh } from "./connection.js";
import { h, render } from "./dom.js";
import { alert, header, TITLES, warnings } from "./frame.js";
import { empty } from "./parts.js";
import { currentRoute, href } from "./router.js";
import { changed, onChange, redraw, store } from "./store.js";
import { printable } from "./text.js";
import { activityView } from "./views/activity.js";
import { helpView } from "./views/help.js";
import { loginView } from "./views/login.js";
import { memberView } from "./views/member.js";
import { mapView, membersView } from "./views/members.js";
import { overview } from "./views/overview.js";
import { problemsView } from "./views/problems.js";
import { sendView } from "./views/send.js";
import { serviceView } from "./views/service.js";
import { servicesView } from "./views/services.js";
import { valuesView } from "./views/values.js";

// Durations such as "3 min" change without news from the agent.
const CLOCK_MS = 10_000;

/** The start of the title in each state of the connection that has old data. */
const STALE_TITLES = new Map([["stale", "Stale · "], ["lost", "Disconnected · "]]);

const page = /** @type {HTMLElement} */ (document.getElementById("page"));

/** @param {Route} route @returns {Content} */
function viewOf(route) {
  if (store.connection === "login") return loginView();
  if (!store.members || !store.rights) return empty(store.connection === "lost" ? "No data" : "Loading…");

  const cluster = currentCluster();
  switch (route.view) {
    case "services":
      return route.subject ? serviceView(cluster, route) : servicesView(cluster, route);
    case "problems":
      return problemsView(route);
    case "members":
      return route.subject ? memberView(cluster, route) : membersView(cluster, route);
    case "map":
      return mapView(cluster, route);
    case "values":
      return valuesView(route);
    case "activity":
      return activityView(route);
    case "send":
      return sendView();
    case "help":
      return helpView();
    default:
      return overview(cluster, route);
  }
}

/** The title begins with the number of members that have a problem. @param {Route} route */
function titleOf({ view, subject }) {
  const troubled = currentCluster().members.filter(hasProblem).map(({ name }) => name);
  const reported = listedProblems().filter(isError).map(({ node }) => node).filter(Boolean);
  const problems = new Set([...troubled, ...reported]).size;
  const prefix = STALE_TITLES.get(store.connection) ?? (problems ? `(${problems}) ` : "");
  return prefix + printable([subject || TITLES.get(view), store.summary?.node, "Serfdom"].filter(Boolean).join(" · "));
}

function draw() {
  const route = currentRoute();
  const isLogin = store.connection === "login";
  const focused = document.activeElement;

  const main = h(
    "main",
    { key: isLogin ? "login" : route.view, "data-stale": STALE_TITLES.has(store.connection) },
    viewOf(route),
  );
  render(page, [header(route), alert(), !isLogin && warnings(route), main]);
  document.title = titleOf(route);

  if (isLogin && document.activeElement === document.body) page.querySelector("input")?.focus();
  else if (focused && !focused.isConnected) replaceFocus(focused);
}

/** The focused element is gone. A link to the same place takes over, or else the heading. @param {Element} lost */
function replaceFocus(lost) {
  const target = lost.getAttribute("href");
  const twin = [...page.querySelectorAll("a")].find((link) =>
    target !== location.hash && link.getAttribute("href") === target
  );
  (twin ?? page.querySelector("h1"))?.focus({ preventScroll: true });
}

/** A view without a search opens that of the members. */
function focusSearch() {
  const find = () => /** @type {HTMLInputElement | null} */ (page.querySelector("input[type=search]"));
  if (!find()) {
    location.hash = href("members");
    redraw();
  }
  find()?.focus();
  find()?.select();
}

addEventListener("keydown", (event) => {
  const isTyping = document.activeElement?.matches("input:not([type=checkbox]), textarea");
  if (event.key !== "/" || event.ctrlKey || event.metaKey || isTyping || store.connection === "login") return;

  event.preventDefault();
  focusSearch();
});

addEventListener("hashchange", (event) => {
  redraw();
  refresh();

  // An entry that the user returns to has a state. The browser restores its scroll position.
  const [before, after] = [event.oldURL, event.newURL].map((url) => url.split("?")[0]);
  if (!history.state && before !== after) scrollTo(0, 0);
  history.replaceState({}, "");
});
history.replaceState({}, "");

onChange(draw);
setInterval(changed, CLOCK_MS);
if (access === "token" && !hasToken()) store.connection = "login";
else follow();
redraw();
