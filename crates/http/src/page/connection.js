// Keeps the store current. It polls the small summary, and reads a list only when that list has changed.
//
// A visible window holds two streams, and a hidden tab only that of the events. A window that may hold none has no
// events, and opens the stream of services now and then, until it has the list.

import {
  get,
  PageError,
  readStream,
  reasonOf,
  request,
  REQUEST_TIMEOUT_MS,
  setToken,
  statusOf,
  storeToken,
} from "./api.js";
import { currentCluster } from "./cluster.js";
import { currentRoute } from "./router.js";
import { changed, forgetLogin, store } from "./store.js";
import { addGap, receiveEvent } from "./timeline.js";
import { mayStream, onOtherWindow } from "./windows.js";

const POLL_MS = 500;
const RECONNECT_MS = 2000;
// The data counts as stale when a poll has taken this long.
const STALE_MS = 2000;
// The pause between two lists of services without a stream. Each instance adds a millisecond.
const SERVICES_MS = 1000;
// Coordinates, rights, problems and the history have no revision.
const COORDINATES_MS = 5000;
const RIGHTS_MS = 2000;
const PROBLEMS_MS = 2000;
// For a view that has the problems only in its title.
const TITLE_PROBLEMS_MS = 10_000;
// A history is read less often the longer it is.
const HISTORY_MIN_MS = 2000;
const HISTORY_MAX_MS = 10_000;
const HISTORY_ENTRY_MS = 5;
// The pause after a large list grows with its length, to limit the load on the agent.
const CHARACTERS_PER_MS = 600;

/** @param {number} ms */
const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));

/** A revision that changes at this interval. @param {number} ms */
const every = (ms) => `${Math.floor(performance.now() / ms)}`;

/** One attempt to follow the agent. It ends at the first error. */
class Session {
  #ended = new AbortController();
  /** @type {Map<string, AbortController>} By path. */
  #streams = new Map();
  /** @type {Map<string, {revision: string, restsUntil: number}>} By path, or by name if the path varies. */
  #lists = new Map();
  #lastChange = { revision: "", time: 0 };
  #services = { isSynced: false, restsUntil: 0 };
  /** Ends the pause between two polls. */
  wake = () => {};

  /** Throws the error that ends the session. */
  async run() {
    for (;;) {
      const timer = setTimeout(markStale, STALE_MS);
      await this.#poll().finally(() => clearTimeout(timer));
      this.#ended.signal.throwIfAborted();
      store.updatedAt = Date.now();
      if (store.connection !== "live") changed();
      store.connection = "live";

      await new Promise((resolve) => {
        this.wake = () => resolve(null);
        setTimeout(resolve, Math.max(POLL_MS, (store.members?.length ?? 0) / 5));
      });
      await untilVisible();
      this.#ended.signal.throwIfAborted();
    }
  }

  /** @param {unknown} error */
  end(error) {
    this.#ended.abort(error);
    for (const path of [...this.#streams.keys()]) this.close(path);
    this.wake();
  }

  /** @param {string} path */
  close(path) {
    this.#streams.get(path)?.abort();
    const wasConnected = store.connection === "live" || store.connection === "stale";
    if (this.#streams.delete(path) && path === "v1/events" && wasConnected && !store.eventsError) addGap();
  }

  /** Closes the streams if other windows need the connections. */
  yieldStreams() {
    if (mayStream()) return;
    this.close("v1/events");
    if (this.#services.isSynced) this.close("v1/service-changes");
  }

  async #poll() {
    /** @type {Summary} */
    const summary = await get("v1/summary");
    if (JSON.stringify(summary) !== JSON.stringify(store.summary)) changed();
    store.summary = summary;
    if (summary.awaits) {
      this.close("v1/service-changes");
      store.instances = null;
    }

    const { view, subject } = currentRoute();
    const showsProblems = ["", "problems", "map", "members"].includes(view) || (view === "services" && subject);

    // These lists can be long or late. Members and services do not wait for them.
    const others = [this.#load("v1/history", this.#historyRevision(summary), (list) => store.history = list.entries)];
    if (view === "members") others.push(this.#load("v1/coordinates", every(COORDINATES_MS), setCoordinates));
    if (view === "values") others.push(this.#loadValues(summary));
    if (view === "values" && subject) others.push(this.#loadVersions(subject, summary));
    if (view === "services" && subject) others.push(this.#loadServiceHistory(subject.toLowerCase(), summary));
    if (view === "services" && summary.site) others.push(this.#loadLocal(subject.toLowerCase(), summary));
    if (store.instances?.size) others.push(this.#loadServices(summary));
    others.push(this.#loadOptional("problems", "v1/problems", every(showsProblems ? PROBLEMS_MS : TITLE_PROBLEMS_MS)));
    Promise.all(others).catch((error) => this.end(error));

    await Promise.all([
      this.#load("v1/rights", every(RIGHTS_MS), (/** @type {Rights} */ rights) => store.rights = rights),
      this.#load("v1/members", summary.members_revision, (list) => store.members = list.members),
      mayStream() && this.#open("v1/events", receiveEvent),
      !summary.awaits && this.#openServices(),
    ]);
  }

  /** The history is read at each change of the cluster, once more after it, and then at intervals. @param {Summary} summary */
  #historyRevision(summary) {
    const revision = `${summary.members_revision} ${summary.values_revision} ${store.instancesRevision}`;
    if (revision !== this.#lastChange.revision) this.#lastChange = { revision, time: performance.now() };

    const elapsed = performance.now() - this.#lastChange.time;
    const interval = Math.min(HISTORY_MAX_MS, HISTORY_MIN_MS + HISTORY_ENTRY_MS * (store.history?.length ?? 0));
    return `${revision} ${Math.floor((elapsed - HISTORY_MIN_MS) / interval)}`;
  }

  /**
   * Reads a list, unless the store has this revision or the last read was too recent.
   * @template [T=Lists] @param {string} path @param {string} revision @param {(list: T) => void} receive
   */
  async #load(path, revision, receive, name = path) {
    const last = this.#lists.get(name);
    if (last && (last.revision === revision || performance.now() < last.restsUntil)) return;
    this.#lists.set(name, { revision, restsUntil: Infinity });

    const text = await (await request(path)).text();
    this.#ended.signal.throwIfAborted();
    this.#lists.set(name, { revision, restsUntil: performance.now() + text.length / CHARACTERS_PER_MS });
    receive(JSON.parse(text));
    changed();
  }

  /** @param {Summary} summary */
  async #loadValues(summary) {
    try {
      await this.#load(
        "v1/kv",
        summary.values_revision,
        ({ values }) => Object.assign(store, { values, valuesError: "" }),
      );
    } catch (error) {
      if (!statusOf(error) || statusOf(error) === 401) throw error;
      this.#lists.set("v1/kv", { revision: "", restsUntil: performance.now() + RECONNECT_MS });
      Object.assign(store, { values: null, valuesError: reasonOf(error) });
      changed();
    }
  }

  /**
   * Like `#load`, for a list that the page can do without. Its error appears in its place.
   * @param {ListName} name @param {string} path @param {string} revision
   */
  async #loadOptional(name, path, revision, subject = "") {
    const wanted = `${path} ${revision}`;
    try {
      await this.#load(path, wanted, (document) => store.lists[name] = { subject, document }, name);
    } catch (error) {
      const status = statusOf(error);
      if (status === 401 || this.#ended.signal.aborted) throw error;

      const retry = { revision: "", restsUntil: performance.now() + RECONNECT_MS };
      this.#lists.set(name, status && status < 500 ? { revision: wanted, restsUntil: 0 } : retry);
      store.lists[name] = { subject, error: reasonOf(error) };
      changed();
    }
  }

  /** @param {string} key @param {Summary} summary */
  #loadVersions(key, summary) {
    return this.#loadOptional("versions", `v1/kv-history?key=${encodeURIComponent(key)}`, summary.values_revision, key);
  }

  /** @param {string} service @param {Summary} summary */
  #loadServiceHistory(service, summary) {
    const path = `v1/history?service=${encodeURIComponent(service)}`;
    return this.#loadOptional("history", path, this.#historyRevision(summary), service);
  }

  /** The page only needs their versions and minimums, which are shared values. @param {Summary} summary */
  #loadServices(summary) {
    const names = currentCluster().services.map(({ name }) => name).sort();
    return this.#loadOptional("services", "v1/services", `${summary.values_revision} ${names}`);
  }

  /** @param {string} service @param {Summary} summary */
  async #loadLocal(service, summary) {
    if (!currentCluster().services.some(({ name }) => name === service)) return;

    const revision = `${summary.members_revision} ${store.instancesRevision}`;
    await this.#loadOptional("local", `v1/services/${encodeURIComponent(service)}?local`, revision, service);
  }

  #openServices() {
    const isResting = !mayStream() && performance.now() < this.#services.restsUntil;
    if (isResting || this.#streams.has("v1/service-changes")) return;

    /** @type {Map<string, ListedInstance>} */
    const instances = new Map();
    const state = { isSynced: false, restsUntil: 0 };
    this.#services = state;

    /** @param {string} kind @param {{instance?: ListedInstance}} change */
    const receive = (kind, { instance }) => {
      if (instance) {
        const key = JSON.stringify([instance.id, instance.node]);
        if (kind === "removed") instances.delete(key);
        else instances.set(key, instance);
      }

      state.isSynced ||= kind === "synced";
      if (!state.isSynced) return;
      store.instances = instances;
      store.instancesRevision++;
      changed();

      state.restsUntil = performance.now() + SERVICES_MS + instances.size;
      this.yieldStreams();
    };

    return this.#open("v1/service-changes", receive);
  }

  /**
   * Opens a stream, unless it is open. Its end ends the session.
   * @template T @param {string} path @param {(kind: string, data: T) => void} receive
   */
  async #open(path, receive) {
    if (this.#streams.has(path) || document.hidden || this.#ended.signal.aborted) return;
    const stream = new AbortController();
    this.#streams.set(path, stream);

    /** @param {unknown} error */
    const fail = (error) => stream.signal.aborted || this.end(error);
    const timer = setTimeout(fail, REQUEST_TIMEOUT_MS);
    try {
      const response = await request(path, { stream: true, signal: stream.signal });
      if (path === "v1/events") store.eventsError = "";
      readStream(response, receive).then(() => fail(new PageError("the agent has closed the connection")), fail);
    } catch (error) {
      // A token with limited rights cannot read events, and the agent may have no room for another stream of them. The path
      // stays in the list, so it is not requested again.
      if (path === "v1/events" && (statusOf(error) === 403 || statusOf(error) === 503)) {
        store.eventsError = reasonOf(error);
        changed();
      } else fail(error);
    }
    clearTimeout(timer);
  }
}

function markStale() {
  if (store.connection === "live") store.connection = "stale";
  changed();
}

/** @param {Lists} list */
function setCoordinates({ coordinates }) {
  store.coordinates = new Map(coordinates.map((coordinate) => [coordinate.node, coordinate]));
}

async function untilVisible() {
  while (document.hidden) {
    await new Promise((resolve) => document.addEventListener("visibilitychange", resolve, { once: true }));
  }
}

/** @type {Session | undefined} */
let session;

/** Polls now, after a write or a change of the view. */
export const refresh = () => session?.wake();

/** Follows the agent and reconnects, until the agent rejects the token. */
export async function follow() {
  store.connection = "connecting";
  forgetLogin();
  for (;;) {
    await untilVisible();
    session = new Session();
    const error = await session.run().catch((error) => error);
    session.end(error);

    store.connection = statusOf(error) === 401 ? "login" : "lost";
    store.error = reasonOf(error);
    changed();
    if (store.connection === "login") {
      setToken("");
      return storeToken();
    }
    await sleep(RECONNECT_MS);
  }
}

document.addEventListener("visibilitychange", () => {
  if (document.hidden) session?.close("v1/service-changes");
});
onOtherWindow(() => session?.yieldStreams());
