// What the page has received from the agent. `null` stands for "not yet", which is different from "none".

export const store = {
  /** @type {"connecting" | "live" | "stale" | "lost" | "login"} */
  connection: "connecting",
  /** Why the connection is lost. */
  error: "",
  /** The time of the last complete update, or 0. */
  updatedAt: 0,
  /** @type {Summary | null} */
  summary: null,
  /** @type {Rights | null} */
  rights: null,
  /** @type {ListedMember[] | null} */
  members: null,
  /** @type {Map<string, ListedInstance> | null} */
  instances: null,
  /** Rises with each change of `instances`. The other collections are replaced as a whole. */
  instancesRevision: 0,
  /** @type {HistoryEntry[] | null} The oldest is first. */
  history: null,
  /** @type {Change[]} The events since the page opened. The oldest is first. */
  events: [],
  /** Why the agent refuses the stream of events. */
  eventsError: "",
  /** @type {Map<string, Coordinate>} */
  coordinates: new Map(),
  /** @type {SharedValue[] | null} */
  values: null,
  /** Why the agent has no values. */
  valuesError: "",
  /** @type {Partial<Record<ListName, OptionalList>>} */
  lists: {},
};

/** Forgets what depends on the token, because the next login may be somebody else's. */
export function forgetLogin() {
  Object.assign(store, { rights: null, members: null, history: null, values: null, lists: {} });
  Object.assign(store, { events: [], eventsError: "", valuesError: "" });
}

/** A list, unless it is still that of another key or service. @param {ListName} name @param {string} subject */
export const listFor = (name, subject) => store.lists[name]?.subject === subject ? store.lists[name] : undefined;

let draw = () => {};
let isScheduled = false;
let restsUntil = 0;

/** @param {() => void} listener */
export function onChange(listener) {
  draw = listener;
}

/** Draws the page now, after an input of the user. */
export function redraw() {
  const start = performance.now();
  draw();
  // A flood of changes then takes at most a third of the browser's time.
  restsUntil = performance.now() + 2 * (performance.now() - start);
}

/** Draws the page soon, once for many changes. A hidden tab waits until it is shown. */
export function changed() {
  if (isScheduled) return;
  isScheduled = true;

  const drawFrame = () => {
    isScheduled = false;
    redraw();
  };
  setTimeout(() => requestAnimationFrame(drawFrame), restsUntil - performance.now());
}
