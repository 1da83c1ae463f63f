// Requests to the HTTP API. All paths are relative, so that the page works behind a path prefix.

import { printable } from "./text.js";

export const REQUEST_TIMEOUT_MS = 10_000;
// The agent sends a comment on an idle stream every 15 s.
const STREAM_TIMEOUT_MS = 40_000;

/** `token`, `full` or `read-only`. */
export const access = document.documentElement.dataset.access;

// Only this tab can read it, and only until it's closed. Several agents may share an origin behind a proxy.
const TOKEN_KEY = `serfdom-token ${location.pathname}`;

let token = withStorage((storage) => storage.getItem(TOKEN_KEY)) ?? "";

/** A browser may forbid the storage. @template T @param {(storage: Storage) => T} use */
function withStorage(use) {
  try {
    return use(sessionStorage);
  } catch {
    return null;
  }
}

export const hasToken = () => token !== "";

/** An error with a message for the operator. */
export class PageError extends Error {
  /** @param {string} message @param {number} [status] The HTTP status, if the agent has responded. */
  constructor(message, status) {
    super(message);
    this.status = status;
  }
}

/** @param {unknown} error */
export const statusOf = (error) => error instanceof PageError ? error.status : undefined;

/** Errors of the browser have messages such as "Failed to fetch". @param {unknown} error */
export const reasonOf = (error) => error instanceof PageError ? printable(error.message) : "the agent does not respond";

/** @param {string} value */
export function setToken(value) {
  token = value;
}

/** Keeps the token, or the lack of one, across a reload of the tab. */
export function storeToken() {
  withStorage((storage) => token ? storage.setItem(TOKEN_KEY, token) : storage.removeItem(TOKEN_KEY));
}

export function logOut() {
  setToken("");
  storeToken();
  location.reload();
}

/**
 * @param {string} path
 * @param {{method?: string, body?: string, stream?: boolean, signal?: AbortSignal}} [options]
 */
export async function request(path, { method = "GET", body, stream, signal } = {}) {
  const headers = new Headers({ Accept: stream ? "text/event-stream" : "application/json" });
  // A header value is a string of bytes.
  if (token) headers.set("Authorization", `Bearer ${String.fromCharCode(...new TextEncoder().encode(token))}`);
  if (method === "POST") headers.set("Content-Type", "application/json");

  signal ??= AbortSignal.timeout(REQUEST_TIMEOUT_MS);
  // The URL of the page can have a user and a password, which `fetch` rejects.
  const url = new URL(path, location.origin + location.pathname);
  const response = await fetch(url, { method, headers, body, signal, cache: "no-store" });
  if (response.ok) return response;

  // Each error of the agent is JSON.
  const { error = `the proxy responds with the status ${response.status}` } = await response.json().catch(() => ({}));
  throw new PageError(error, response.status);
}

/** @param {string} path */
export const get = async (path) => (await request(path)).json();

/**
 * Passes server-sent events to `receive` until the stream ends. `EventSource` cannot send a token or a body.
 * @template T @param {Response} response @param {(kind: string, data: T) => void} receive
 */
export async function readStream(response, receive) {
  if (!response.body) return;
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  let rest = "";
  let kind = "";

  for (;;) {
    const timer = setTimeout(() => reader.cancel(), STREAM_TIMEOUT_MS);
    const { value, done } = await reader.read().finally(() => clearTimeout(timer));
    if (done) return;

    const lines = (rest + value).split("\n");
    rest = lines.pop() ?? "";
    for (const line of lines) {
      if (line.startsWith("event:")) kind = line.slice(6).trim();
      if (line.startsWith("data:")) receive(kind, JSON.parse(line.slice(5)));
    }
  }
}
