// What the login may do. The agent decides, and the page repeats its rules so that it offers nothing in vain.
//
// Each `to…` function returns the obstacles to an action. The action is allowed if there are none.

import { access } from "./api.js";
import { h } from "./dom.js";
import { code, untrusted } from "./parts.js";
import { store } from "./store.js";
import { shellWord } from "./text.js";

// These keys are `_serf_service/KIND/SERVICE`, and have the versions and minimums of services.
const PLAN_KEY = /^_serf_service\/(?:[^/]*\/)?(.*)/s;
const INTERNAL_QUERY = "_serf_";
// A command for more names than this has a placeholder.
const NAMES_MAX = 3;

/** @type {Record<Right, string>} */
const PLACEHOLDERS = {
  drain: "MEMBER",
  maintain: "MEMBER",
  service: "SERVICE",
  deploy: "SERVICE",
  value: "KEY",
  event: "NAME",
  query: "NAME",
};

export const isReadOnly = access === "read-only";

/** @param {Obstacle[]} obstacles */
export const may = (obstacles) => obstacles.length === 0;

/** A pattern is a name, or a prefix followed by `*`. @param {string} pattern @param {string} name */
const covers = (pattern, name) => pattern.endsWith("*") ? name.startsWith(pattern.slice(0, -1)) : pattern === name;

/** @param {Holder} holder @param {Right} right */
function patternsOf(holder, right) {
  const limits = store.rights?.[holder];
  return limits === null ? ["*"] : limits?.rights[right] ?? [];
}

/** @param {Holder} holder @param {Right} right @param {string} name @returns {Obstacle[]} */
function needs(holder, right, name) {
  const fold = (/** @type {string} */ text) => right === "service" || right === "deploy" ? text.toLowerCase() : text;
  const isCovered = patternsOf(holder, right).some((pattern) => covers(fold(pattern), fold(name)));
  return isCovered ? [] : [{ holder, right, name }];
}

/** For what no command can grant. @param {Holder} holder @returns {Obstacle[]} */
const needsNoLimits = (holder) => store.rights?.[holder] === null ? [] : [{ holder }];

/** @param {Obstacle[]} obstacles @returns {Obstacle[]} */
const toWrite = (...obstacles) => isReadOnly ? [{ holder: "token" }] : obstacles;

/** Also for weights. @param {string} node @param {string} [service] Its name. Without it, the whole member. */
export function toDrain(node, service) {
  const token = needs("token", "drain", node);
  if (node !== store.summary?.node) return toWrite(...token, ...needs("role", "maintain", node));

  return service && may(needs("token", "service", service)) ? toWrite() : toWrite(...token);
}

export const toRemoveMember = () => toWrite(...needsNoLimits("token"));

/** To write a key, or to send an event or a query. @param {NamedRight} right @param {string} name */
export function toUse(right, name) {
  const plan = right === "value" && name.match(PLAN_KEY);
  if (plan) return toWrite(...needsNoLimits("token"), ...needs("role", "deploy", plan[1]));
  if (right === "query" && name.startsWith(INTERNAL_QUERY)) {
    return toWrite(...needsNoLimits("token"), ...needsNoLimits("role"));
  }
  return toWrite(...needs("token", right, name), ...needs("role", right, name));
}

/** The patterns that both the token and the role allow. @param {NamedRight} right */
function sharedPatterns(right) {
  const [token, role] = [patternsOf("token", right), patternsOf("role", right)];
  /** @param {string[]} inner @param {string[]} outer */
  const within = (inner, outer) => inner.filter((it) => outer.some((pattern) => covers(pattern, it)));
  return [...new Set([...within(token, role), ...within(role, token)])];
}

/** Like `toUse`, for a name that the user has yet to choose. @param {NamedRight} right */
export function toUseAny(right) {
  if (sharedPatterns(right).length) return toWrite();

  /** @type {Holder[]} */
  const holders = ["token", "role"];
  const without = holders.filter((holder) => !patternsOf(holder, right).length);
  return toWrite(...(without.length ? without : holders).map((holder) => ({ holder, right })));
}

/** The attributes of a field for a name, which shows the names that are allowed. @param {NamedRight} right */
export function nameField(right) {
  const patterns = sharedPatterns(right);
  return { required: true, placeholder: patterns.includes("*") ? undefined : patterns.join(", ") };
}

/**
 * One line that says how to get an action that the page leaves out.
 * @param {string} action Such as "drain this member". @param {Obstacle[]} obstacles
 */
export function howToGrant(action, obstacles, element = "p.muted") {
  return !may(obstacles) && h(`${element}.grant`, null, advice(action, obstacles));
}

/** @param {string} action @param {Obstacle[]} obstacles @returns {Content} */
function advice(action, obstacles) {
  if (isReadOnly) return [`This address is read-only. To ${action}, set `, code("rpc_auth"), "."];

  const isGuest = access !== "token" && obstacles.some(({ holder }) => holder === "token");
  if (isGuest) return [`To ${action}, open this page as root or as the agent's user, or set `, code("rpc_auth"), "."];

  const fixed = obstacles.find(({ right }) => !right);
  if (fixed?.holder === "token") return [`To ${action}, log in with the agent's `, code("rpc_auth"), "."];
  if (fixed) return `To ${action}, open the page of an admin machine.`;

  const token = command("token", "serf token add", "-extend", obstacles);
  const role = command("role", "serf trust role", "-add", obstacles);
  return [
    `To ${action}, run `,
    token && [token, " as root on ", untrusted(store.summary?.node ?? "")],
    token && role && ", and ",
    role && [role, " on an admin machine"],
    ".",
    role && " Every machine with this role gets that right, so consider using an admin machine's page instead.",
  ];
}

/** @param {Holder} holder @param {string} start @param {string} flag @param {Obstacle[]} obstacles */
function command(holder, start, flag, obstacles) {
  const own = obstacles.filter((it) => it.holder === holder);
  const right = own[0]?.right;
  if (!right) return null;

  // Members choose their names, and a `*` in one would grant more than that name.
  const names = [...new Set(own.map(({ name = "" }) => name))];
  const arePlain = names.length <= NAMES_MAX && names.every((name) => shellWord(name) === name);
  const flags = [flag, ...(arePlain ? names : [PLACEHOLDERS[right]]).map((name) => `-${right}=${name}`)];

  const name = store.rights?.[holder]?.name ?? "";
  const words = name.startsWith("-") ? [...flags, "--", name] : [name, ...flags];
  return h("code", null, start, words.map((word) => [" ", h("span", null, word)]));
}
