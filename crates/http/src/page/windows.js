// Decides which windows hold streams.
//
// A browser opens at most six connections to a host, for all its windows. A window has two streams, so three windows
// would leave no connection for requests. Each visible window reports to the others when it was last used.

const STREAMING_MAX = 2;
const REPORT_MS = 1000;
// A window that has crashed reports no end.
const EXPIRY_MS = 5000;

const channel = new BroadcastChannel("serfdom-windows");
const id = Math.random();
let usedAt = 0;

/** @type {Map<number, {usedAt: number, expiry: number}>} The other visible windows, by ID. */
const others = new Map();

/** Whether this is one of the windows that were last used. A hidden tab yields to each visible window. */
export function mayStream() {
  const visible = [...others.values()].filter(({ expiry }) => expiry > performance.now());
  if (document.hidden) return !visible.length;
  return visible.filter((other) => other.usedAt > usedAt).length < STREAMING_MAX;
}

/** @param {() => void} listener Runs at each report of another window. */
export function onOtherWindow(listener) {
  channel.addEventListener("message", listener);
}

/** @param {boolean} isVisible */
const report = (isVisible) => channel.postMessage({ id, usedAt, isVisible });

function markUsed() {
  // The fraction orders the windows that open at once.
  usedAt = Date.now() + id;
  report(!document.hidden);
}

channel.addEventListener("message", ({ data }) => {
  if (data.isVisible) others.set(data.id, { usedAt: data.usedAt, expiry: performance.now() + EXPIRY_MS });
  else others.delete(data.id);
});
document.addEventListener("visibilitychange", markUsed);
addEventListener("focus", markUsed);
addEventListener("pagehide", () => report(false));
setInterval(() => document.hidden || report(true), REPORT_MS);
markUsed();
