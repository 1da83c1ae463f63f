// Combines members, instances, problems and history: the state of each member and service, why, and since when.

import { store } from "./store.js";
import { compare, groupBy, pairs } from "./text.js";

/**
 * The states in the words of the API, the worst first. This order is the page's own.
 * @type {State[]}
 */
export const STATES = ["failed", "unreachable", "failing", "warning", "away", "drained", "leaving", "healthy", "left"];

// The checks and drains of a member arrive within this time after the agent has gained sight of it.
const FIRST_SIGHT_MS = 5000;
// A reason shows only this many characters of a version, which may be a digest.
const VERSION_MAX = 20;

/** @param {{state: State}} a @param {{state: State}} b */
const byState = (a, b) => STATES.indexOf(a.state) - STATES.indexOf(b.state);

/** A member that has left for good is not a problem. @param {{state: State}} subject */
export const hasProblem = ({ state }) => state !== "healthy" && state !== "left";

/** Empty until the list has arrived. */
export const listedProblems = () => store.lists.problems?.document?.problems ?? [];

/** @param {ListedProblem} problem */
export const isError = (problem) => problem.severity === "error";

/** @param {ListedProblem} problem */
export const isAway = (problem) => problem.code === "member-away";

/** @type {{sources: unknown[], cluster: Cluster} | undefined} */
let cached;

/** The cluster, as far as the store has it. */
export function currentCluster() {
  const { members, instances, instancesRevision, history, lists } = store;
  const sources = [members, instances, instancesRevision, history, lists.services, lists.problems];
  if (!cached || cached.sources.some((source, index) => source !== sources[index])) {
    cached = { sources, cluster: combine() };
  }
  return cached.cluster;
}

/** @returns {Cluster} */
function combine() {
  const onsets = new Onsets(store.history ?? []);
  const listed = new Map(store.members?.map((member) => [member.name, member]));

  const instances = [...store.instances?.values() ?? []].map((instance) => {
    const member = listed.get(instance.node);
    const isDrained = hasOwnDrain(instance, member, onsets);
    return { ...instance, isDrained, ...judge(instanceProblems(instance, member, onsets), instance.node, onsets) };
  });
  const byNode = groupBy(instances, (instance) => instance.node);
  const reported = groupBy(listedProblems(), (problem) => problem.node);

  const members = (store.members ?? []).map((member) => {
    const own = byNode.get(member.name) ?? [];
    const observed = judge(memberProblems(member, own, onsets), member.name, onsets);
    const judged = withListed(observed, reported.get(member.name) ?? []);
    return { ...member, instances: own, mayBeOlder: onsets.isAtStart(member.since), ...judged };
  });
  members.sort((a, b) => byState(a, b) || compare(a.name, b.name));

  const document = store.lists.services?.document;
  /** @type {Map<string, ListedService>} */
  const byName = new Map(Array.isArray(document) ? document.map((service) => [service.name, service]) : []);
  const services = [...groupBy(instances, serviceName)].map(([name, own]) =>
    summarize(byName.get(name) ?? { name }, own)
  );
  services.sort((a, b) => byState(a, b) || share(a) - share(b) || compare(a.name, b.name));
  return { members, services, isFirstSight: onsets.isFirstSight.bind(onsets) };
}

/** Names of services match in any case. @param {ListedInstance} instance */
export const serviceName = (instance) => instance.name.toLowerCase();

/** Whether a deploy keeps the instance out of rotation. @param {ListedInstance} instance */
export const isHeld = ({ deploy = "running" }) => deploy !== "running";

/** Names of sites match in any case. Empty for a member without the tag. @param {ListedMember} member */
export const siteOf = (member) => member.tags.site?.toLowerCase() ?? "";

/** @param {Service} service */
const share = (service) => service.available / service.instances.length;

/** @param {ListedService} listed @param {Instance[]} instances @returns {Service} */
function summarize({ name, version, minimum = 0 }, instances) {
  instances.sort((a, b) => byState(a, b) || compare(a.node, b.node) || compare(a.id, b.id));
  const available = instances.filter((instance) => instance.available).length;
  const spares = instances.filter((instance) => instance.fitness === "spare").length;
  const service = { name, version, minimum, instances, available, spares };

  const worst = instances[0].state;
  if (!available) return { ...service, state: "failed" };

  // A drain is deliberate, so a service that still has enough instances stays healthy.
  const isDegraded = worst === "failed" || worst === "unreachable" || worst === "failing" || spares < minimum;
  return { ...service, state: isDegraded ? "warning" : "healthy" };
}

/** @param {Problem[]} problems @param {string} node @param {Onsets} onsets @returns {Judged} */
function judge(problems, node, onsets) {
  for (const problem of problems) problem.mayBeOlder = onsets.isFirstSight(node, problem.since);

  problems.sort(byState);
  return { problems, state: problems[0]?.state ?? "healthy" };
}

/**
 * Only the agent's list shows that a member is missed, or has an error that leaves it in rotation.
 * @param {Judged} judged @param {ListedProblem[]} listed The problems of this member. @returns {Judged}
 */
function withListed(judged, listed) {
  if (judged.state === "left" && listed.some(isAway)) {
    return { state: "away", problems: [{ ...judged.problems[0], state: "away", text: "Member away" }] };
  }

  const error = judged.state === "healthy" && listed.find(isError);
  return error ? { ...judged, state: "failing", title: error.title ?? error.code } : judged;
}

/** @param {number} time @param {number[]} sightings */
const isNear = (time, sightings) => sightings.some((sighting) => Math.abs(time - sighting) < FIRST_SIGHT_MS);

/** The entries with which the failing checks and the drains began. They can be older than the agent's start. */
class Onsets {
  /** @type {Map<string, HistoryEntry>} */
  #entries = new Map();
  /** @type {Map<string, HistoryEntry>} The last drain or deploy of each instance. */
  #holds = new Map();
  /** @type {Map<string, Set<string>>} The IDs of the drained services, by node. */
  #drainedServices = new Map();
  /** @type {Map<string, number[]>} When the agent gained sight of a member or of one of its services, by node. */
  #sightings = new Map();
  /** @type {number[]} */
  #starts = [];

  /** @param {HistoryEntry[]} history */
  constructor(history) {
    for (const entry of history) {
      const { node, change, service_id = "", check = "" } = entry;
      const key = `${node}\n${service_id}\n${check}`;
      if (/(^|-)(failing|drained)$/.test(change)) this.#entries.set(key, entry);
      if (/(^|-)(passing|undrained)$/.test(change)) this.#entries.delete(key);
      if (change === "service-drained" || change === "deploy") this.#holds.set(`${node}\n${service_id}`, entry);
      this.#followServiceDrains(entry);
      this.#followSightings(entry);
    }
  }

  /** @param {HistoryEntry} entry */
  #followSightings({ node, change, time }) {
    if (node === store.summary?.node) {
      if (change === "joined" || change === "restarted") this.#starts.push(Date.parse(time));
    } else if (change === "joined" || change === "reachable" || change === "service-registered") {
      if (!this.#sightings.has(node)) this.#sightings.set(node, []);
      this.#sightings.get(node)?.push(Date.parse(time));
    }
  }

  /** Whether a state with this time may have begun while the agent could not see it. @param {string} node */
  isFirstSight(node, since = "") {
    return this.isAtStart(since) || isNear(Date.parse(since), this.#sightings.get(node) ?? []);
  }

  /** @param {string} since */
  isAtStart(since) {
    return isNear(Date.parse(since), this.#starts);
  }

  /** A drain also ends with its service or its member, without an entry of its own. @param {HistoryEntry} entry */
  #followServiceDrains({ node, change, service_id = "" }) {
    const ids = this.#drainedServices.get(node);
    if (change === "service-drained") this.#drainedServices.set(node, (ids ?? new Set()).add(service_id));
    if (change === "service-undrained" || change === "service-deregistered") ids?.delete(service_id);
    if (/^(left|forced-out|removed|excluded)$/.test(change) && node !== store.summary?.node) ids?.clear();
  }

  /** @param {string} node @param {string} serviceId */
  isServiceDrained(node, serviceId) {
    return this.#drainedServices.get(node)?.has(serviceId) ?? false;
  }

  /** @param {string} node @param {string} serviceId */
  ofHold(node, serviceId) {
    return this.#holds.get(`${node}\n${serviceId}`);
  }

  /** Without an ID it is about the node, and without a check about the drain. @param {string} node */
  of(node, serviceId = "", check = "") {
    return this.#entries.get(`${node}\n${serviceId}\n${check}`);
  }
}

/** @param {ListedMember} member @param {Instance[]} instances @param {Onsets} onsets @returns {Problem[]} */
function memberProblems(member, instances, onsets) {
  const { name, status, tags } = member;
  if (status === "failed" || status === "leaving" || status === "left") return [absence(status, member)];

  const problems = member.unreachable ? [absence("unreachable", member)] : [];
  if (tags.drained === "true") {
    problems.push(drain({ text: "Member drained" }, onsets.of(name)));
  }

  // The tag lags behind the instances by up to 5 s, and has no errors.
  const tagged = (tags.failing ?? "").split(",").filter(Boolean);
  const checks = instances[0]?.checks.filter((check) => check.scope === "node") ?? [];
  const failing = new Map(checks.filter(isFailing).map((check) => [check.name, check.error]));
  for (const check of new Set([...tagged, ...failing.keys()])) {
    problems.push(memberCheck(check, failing.get(check), onsets.of(name, "", check)));
  }

  for (const instance of instances) {
    for (const problem of instance.problems) {
      if (problem.textOnMember) problems.push({ ...problem, text: problem.textOnMember });
    }
  }
  return problems;
}

/** @param {string} name @param {string | undefined} error @param {HistoryEntry | undefined} onset @returns {Problem} */
function memberCheck(name, error, onset) {
  const text = `Member check ${name} not passing`;
  // The history has only the error with which the check began to fail.
  const firstError = onset?.reason && `first error: ${onset.reason}`;
  return { state: "failing", text, detail: error ?? firstError, since: onset?.time };
}

/** @param {Pick<Problem, "text" | "textOnMember">} texts @param {HistoryEntry | undefined} onset @returns {Problem} */
function drain(texts, onset) {
  return { state: "drained", ...texts, detail: onset?.reason, since: onset?.time };
}

/**
 * All instances of a drained member have the status `drained`. Only the history then shows the drain of a service.
 * @param {ListedInstance} instance @param {ListedMember | undefined} member @param {Onsets} onsets
 */
function hasOwnDrain(instance, member, onsets) {
  const { status, node, id } = instance;
  if (status !== "drained" || isHeld(instance)) return false;
  return member?.tags.drained !== "true" || onsets.isServiceDrained(node, id);
}

/** @param {ListedInstance} instance A deploy holds it. @param {HistoryEntry | undefined} onset @returns {Problem} */
function hold({ id, deploy, version = "" }, onset) {
  const hasFailed = deploy === "failed";
  const short = version.length > VERSION_MAX ? `${version.slice(0, VERSION_MAX)}…` : version;
  const label = hasFailed ? "deploy failed" : deploy === "waiting" ? "waiting for its version" : `deploying ${short}`;
  return {
    state: hasFailed ? "failing" : "drained",
    text: label[0].toUpperCase() + label.slice(1),
    textOnMember: `Service ${id}: ${label}`,
    detail: hasFailed ? onset?.reason : undefined,
    since: onset?.time,
  };
}

/** @param {Check} check */
const isFailing = (check) => check.status === "failing";

/** @param {ListedInstance} instance @param {ListedMember | undefined} member @param {Onsets} onsets @returns {Problem[]} */
function instanceProblems(instance, member, onsets) {
  const { status, node, id } = instance;
  if (status === "passing") return [];
  if (status === "failed" || status === "leaving") return [absence(status, member)];
  if (status === "unreachable") {
    const problem = absence(status, member);
    return [instance.available ? { ...problem, text: `${problem.text}, still in rotation` } : problem];
  }

  // An application is expected to be down while a deploy holds it.
  const checks = instance.checks.filter(({ scope }) => scope === "node" || !isHeld(instance));
  /** @type {Problem[]} */
  const problems = checks.filter(isFailing).map(({ name, scope, error }) => {
    if (scope === "node") return memberCheck(name, error, onsets.of(node, "", name));
    const texts = { text: `Check ${name} not passing`, textOnMember: `Check ${name} of ${id} not passing` };
    const since = onsets.of(node, id, name)?.time;
    return { state: "failing", ...texts, detail: error, since };
  });
  if (isHeld(instance)) problems.unshift(hold(instance, onsets.ofHold(node, id)));
  if (status === "drained" && member?.tags.drained === "true") {
    problems.push(drain({ text: "Member drained" }, onsets.of(node)));
  }
  if (instance.weight === 0) {
    const texts = { text: "Weight 0", textOnMember: `Service ${id} has the weight 0` };
    problems.push({ state: "drained", ...texts, since: onsets.of(node, id)?.time });
  } else if (hasOwnDrain(instance, member, onsets)) {
    const texts = { text: "Service drained", textOnMember: `Service ${id} drained` };
    problems.push(drain(texts, onsets.of(node, id)));
  }
  return problems.length ? problems : [{ state: "failing", text: `Status ${status}` }];
}

/** @param {State} state @param {ListedMember | undefined} member @returns {Problem} */
function absence(state, member) {
  const text = `Member ${state}`;
  // The member list can be a moment older than an instance. Its reason then belongs to the previous state.
  const agrees = state === "unreachable" ? member?.unreachable : member?.status === state;
  return member && agrees ? { state, text, detail: member.reason, since: member.since } : { state, text };
}

/** As `key=value`, without the entry in which the agent announces a deploy. @param {ListedInstance} instance */
export const metadata = ({ meta }) => pairs(meta).filter((pair) => !pair.startsWith("serfdom_deploy="));

/** What a search for members matches. It includes the words of the command line. @param {Member} member */
export function memberTexts(member) {
  const states = [member.state, member.title ?? "", ...member.problems.map((problem) => problem.state)];
  const services = member.instances.map((instance) => `service=${instance.name}`);
  return [member.name, member.addr, member.role ?? "", ...states, member.status, ...pairs(member.tags), ...services];
}

/** The formula of `Coordinate::distance_to`. `v1/rtt` would need one request for each member. @param {Member} member */
export function roundTrip({ name, status }) {
  const local = store.summary?.node ?? "";
  if (name === local) return "this agent";

  const from = store.coordinates.get(local);
  const to = store.coordinates.get(name);
  if (status !== "alive" || !from || !to) return "–";

  const raw = Math.hypot(...from.vec.map((value, axis) => value - to.vec[axis])) + from.height + to.height;
  const adjusted = raw + from.adjustment + to.adjustment;
  const ms = 1000 * (adjusted > 0 ? adjusted : raw);
  return `${ms.toFixed(ms < 10 ? 1 : 0)} ms`;
}
