// The buttons that drain a member or an instance, set a weight, and remove a member that is gone.

import { currentCluster, serviceName } from "./cluster.js";
import { changeMember, dialogButton } from "./dialog.js";
import { h } from "./dom.js";
import { untrusted } from "./parts.js";
import { howToGrant, may, toDrain, toRemoveMember } from "./rights.js";
import { store } from "./store.js";
import { number, percent, plural, printable } from "./text.js";

const WEIGHT_MAX = 65_535;

/** @param {Member} member */
export function memberAction({ name, status, tags }) {
  if (status === "failed" || status === "left") return removeAction(name);
  if (status !== "alive") return null;

  const isDrained = tags.drained === "true";
  const action = isDrained ? "end this member's drain" : "drain this member";
  return drainButton({ node: name, isDrained }) ?? howToGrant(action, toDrain(name));
}

/** @param {Instance} instance */
const toChange = ({ node, name }) => toDrain(node, name);

/** @param {Instance} instance */
const isGone = ({ status }) => status === "failed" || status === "leaving";

/**
 * The last column of a table. `head` and `cell` have one item, or none if the login may change no instance.
 * @param {Instance[]} instances
 */
export function actionsColumn(instances) {
  const isShown = instances.some((it) => may(toChange(it)));
  return {
    head: isShown ? ["Actions"] : [],
    cell: (/** @type {Instance} */ instance) => isShown ? [instanceActions(instance)] : [],
  };
}

/** The line below a table in which some instances have no buttons. @param {Instance[]} instances */
export function missingActions(instances) {
  const running = instances.filter((it) => !isGone(it));
  const which = running.some((it) => may(toChange(it))) ? "the other" : "these";
  return howToGrant(`drain ${which} instances or set their weights`, running.flatMap(toChange), "p.more");
}

/** @param {Instance} instance */
function instanceActions(instance) {
  if (isGone(instance) || !may(toChange(instance))) return null;
  const { node, status, weight, isDrained } = instance;

  // Ending a drain does not release an instance from a deploy, but a deploy may be waiting for that of the member.
  const isMemberDrained = store.members?.some(({ name, tags }) => name === node && tags.drained === "true");
  const drain = status === "drained" && !isDrained
    ? isMemberDrained && drainButton({ node, isDrained: true }, "End member drain")
    : drainButton({ node, instance, isDrained });
  // The status of an instance with the weight 0 does not show whether it also has a drain.
  return h("div.actions", null, weightButton(instance), weight > 0 && drain);
}

/** @param {string} node @param {string} [serviceId] */
function subjectOf(node, serviceId) {
  const member = h("b", null, untrusted(node));
  return serviceId ? ["Service ", h("b", null, untrusted(serviceId)), " on ", member] : ["Member ", member];
}

/** @param {DrainTarget} target */
function drainButton(target, text = target.isDrained ? "End drain" : "Drain") {
  const { node, instance, isDrained } = target;
  const serviceId = instance?.id ?? "";
  const name = serviceId ? `${serviceId} on ${node}` : node;

  return dialogButton(text, isDrained ? `${text} of ${name}` : `${text} ${name}`, {
    title: "Drain",
    subject: subjectOf(node, serviceId),
    effect: effectOfDrain(target),
    fields: isDrained ? undefined : (form) => [
      reasonField(form),
      preview(outageWarning(node, serviceId)),
      outageCheckbox(form, node, serviceId),
    ],
    confirm: isDrained ? "End drain now" : "Drain now",
    obstacles: () => toDrain(node, instance?.name),
    async send(form) {
      const reason = form.get("reason").trim();
      const parameters = { service: serviceId, reason, allow_outage: form.get("allow_outage") };
      const response = await changeMember(isDrained ? "DELETE" : "PUT", node, "/drain", parameters);
      const { drained, warning } = await response.json();
      return { result: drained ? "Drained." : "Drain ended.", warning };
    },
  });
}

/** @param {PageForm} form */
const reasonField = (form) => form.field("reason", "Reason (optional)", { placeholder: "At most 200 bytes" });

/** @param {Content} content */
const preview = (content) => h("p.preview", { role: "status" }, content);

/**
 * The services that would be empty or below their minimum without a member, or without one of its instances.
 * @param {string} node @param {string} serviceId Empty for the whole member. @returns {Shortfall[]}
 */
function shortfalls(node, serviceId) {
  const isTaken = (/** @type {Instance} */ it) => it.node === node && (!serviceId || it.id === serviceId);

  return currentCluster().services.flatMap(({ name, minimum = 0, instances }) => {
    const isAffected = instances.some((it) => isTaken(it) && (it.fitness === "serving" || it.fitness === "spare"));
    const left = instances.filter((it) => !isTaken(it) && it.fitness === "spare").length;
    return isAffected && left < Math.max(minimum, 1) ? [{ name, minimum, left }] : [];
  });
}

/** @param {string} node @param {string} serviceId */
function outageWarning(node, serviceId) {
  const phrases = shortfalls(node, serviceId).map(({ name, minimum, left }) => {
    if (!left) return `${name} with no available instance`;
    return `${name} with ${plural(left, "available instance")}, below its minimum of ${number(minimum)}`;
  });

  const text = printable(`This leaves ${phrases.join(", and ")}.`);
  return phrases.length > 0 && h("span.cause", { "data-state": "failed" }, text);
}

/**
 * Only appears where the agent would refuse the change. A machine may always take itself out.
 * @param {PageForm} form @param {string} node @param {string} serviceId
 */
function outageCheckbox(form, node, serviceId) {
  const isRefused = node !== store.summary?.node && shortfalls(node, serviceId).some(({ minimum }) => minimum > 0);
  return isRefused && form.checkbox("allow_outage", "Go below the minimum");
}

/** @param {DrainTarget} target */
function effectOfDrain({ instance, isDrained }) {
  if (isDrained && instance) return "the instance goes back into rotation, unless it fails or its member is drained.";
  if (isDrained) return "its instances go back into rotation, unless they fail or have a drain of their own.";
  return `a drain takes ${instance ? "this instance" : "all its instances"} out of rotation.`;
}

/** @param {Instance} instance */
function weightButton(instance) {
  const { node, id } = instance;

  return dialogButton("Weight", `Weight of ${id} on ${node}`, {
    title: "Weight",
    subject: subjectOf(node, id),
    effect: "the weight sets its share of the traffic. Leave it empty to go back to the configured weight.",
    values: { weight: `${instance.weight}` },
    fields: (form) => [
      form.field("weight", "New weight", { type: "number", min: 0, max: WEIGHT_MAX }),
      preview(form.get("weight") && effectOfWeight(instance, Number(form.get("weight")))),
      form.get("weight") && Number(form.get("weight")) === 0 && outageCheckbox(form, node, id),
    ],
    confirm: "Set weight",
    obstacles: () => toChange(instance),
    async send(form) {
      const wanted = form.get("weight") && `${Number(form.get("weight"))}`;
      const parameters = { service: id, weight: wanted, allow_outage: wanted && form.get("allow_outage") };
      const response = await changeMember(wanted ? "PUT" : "DELETE", node, "/weight", parameters);
      const { weight, warning } = await response.json();
      return { result: `The weight is now ${weight}.`, warning };
    },
  });
}

/** @param {Instance} instance @param {number} weight */
function effectOfWeight(instance, weight) {
  if (!Number.isInteger(weight) || weight < 0 || weight > WEIGHT_MAX) {
    return `Enter a whole number from 0 to ${WEIGHT_MAX}.`;
  }
  if (!weight) return outageWarning(instance.node, instance.id) || "This takes the instance out of rotation.";

  const all = currentCluster().services.find(({ name }) => name === serviceName(instance))?.instances ?? [];
  const others = all.filter((it) => it.available && !(it.node === instance.node && it.id === instance.id));
  const total = others.reduce((sum, it) => sum + it.weight, weight);
  return `While it is available, it gets ${percent(weight, total)} of the traffic.`;
}

/** @param {string} node */
export const removeAction = (node) => removeButton(node) ?? howToGrant("remove this member", toRemoveMember());

/** @param {string} node */
function removeButton(node) {
  const doubt = store.summary?.cut_off ? " This agent reaches no peer, so the member may still be running." : "";

  return dialogButton("Remove", `Remove ${node}`, {
    title: "Remove a member",
    subject: subjectOf(node),
    effect:
      `all members forget it and its services, and stop trying to reach it. Only do this if it is gone for good.${doubt}`,
    confirm: "Remove now",
    isDestructive: true,
    obstacles: toRemoveMember,
    async send() {
      await changeMember("DELETE", node, "", { prune: "true" });
      return { result: "Removed." };
    },
  });
}
