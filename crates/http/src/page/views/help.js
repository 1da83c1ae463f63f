// Where to do each on-call job, and what the symbols mean. It is built in, so it works without the internet.

import { h } from "../dom.js";
import { badge, code, facts, heading, panel } from "../parts.js";

const JOBS = [
  ["See what is wrong", "The overview lists each problem with its next step.", "serf status"],
  ["See what changed", "Open Activity.", "serf history"],
  ["Drain a server", "Open the member, and choose Drain.", "serf drain -node=NAME"],
  ["Shift traffic", "Open the service, and choose Weight.", "serf services weight web green=10%"],
  ["Undo a change", "Open the key under Values, and restore a version.", "serf kv revert KEY"],
  ["Remove a member", "Open the failed member, and choose Remove.", "serf force-leave -prune NAME"],
  ["Roll out a deploy", "Start it in a terminal, and open the service to watch.", "serf deploy web v18"],
  ["Manage access", "Roles, invitations and keys are only on the command line.", "serf trust -h"],
];

/** @type {[State, string][]} */
const MEANINGS = [
  ["healthy", "In rotation. For an instance, the word is passing."],
  ["failed", "The member is down, or the service has no available instance."],
  ["failing", "A health check fails. A failed deploy and any other error of a member have this symbol too."],
  ["unreachable", "Several members cannot reach it."],
  ["warning", "It works, but needs attention, like a service that has lost an instance."],
  ["away", "The member was shut down without being drained or retired, and has not returned."],
  ["drained", "Taken out of rotation by a person, or by a deploy that is running or has failed."],
  ["leaving", "The agent is shutting down."],
  ["left", "The member has left the cluster."],
];

export function helpView() {
  const jobs = facts(JOBS.map(([job, place, command]) => [job, [place, h("p", null, code(command))]]));
  const states = facts(MEANINGS.map(([state, meaning]) => [badge(state), meaning]));

  return [
    heading("Help", ["Press ", code("/"), " to search. In a terminal, ", code("serf -h"), " lists all commands."]),
    h("div.columns", null, h("div", null, panel("Jobs", null, jobs)), h("div", null, panel("States", null, states))),
  ];
}
