// Draws the cluster of the demo on a 2D canvas context, and keeps a log of its events.

const COLOURS = { alive: "#3ddc97", suspect: "#ffc857", failed: "#ff5a5f", left: "#8d99ae", leaving: "#8d99ae" };
const VERBS = { join: "joined", leave: "left", failed: "failed", update: "was updated", reap: "was removed" };
/** How long a packet is shown, in real milliseconds. */
const FLIGHT = 350;
/** How long the ring around a node that received an event is shown, in real milliseconds. */
const HALO = 900;
/** Maximum number of packets that are shown at once. */
const PACKETS = 400;
/** Maximum number of lines in the log. */
const LINES = 9;

export class Scene {
  #packets = [];
  #halos = new Map();
  #log = new Map();
  #cuts = [];
  /** Progress of the animation that moves the partitions apart, from 0 to 1. */
  #separation = 0;
  #size = [800, 600];

  constructor(cluster, count) {
    Object.assign(this, { cluster, count, parts: 1, nodes: cluster.nodes() });
  }

  /** Advances the simulation by `ms`, and the animations by `realMs`. */
  advance(ms, realMs) {
    this.cluster.step(ms);
    this.nodes = this.cluster.nodes();
    for (const packet of this.#packets) packet.age += realMs;
    for (const [node, age] of this.#halos) this.#halos.set(node, age + realMs);
    const added = this.cluster.packets().slice(-PACKETS).map(([from, to]) => ({ from, to, age: Math.random() * realMs }));
    this.#packets = [...this.#packets.filter(({ age }) => age < FLIGHT), ...added].slice(-PACKETS);
    for (const event of this.cluster.events()) this.#handleEvent(event);
    this.#separation += ((this.parts > 1 ? 1 : 0) - this.#separation) * Math.min(1, realMs / 250);
  }

  #handleEvent({ time, node, event, members, name, reason, failed, contacted }) {
    if (event === "user" || event === "query") this.#halos.set(node, 0);
    const kind = VERBS[event.replace("member-", "")];
    if (kind) for (const member of members) this.#addLine(time, `n${member} ${kind}`, "reported by");
    if (event === "user") this.#addLine(time, `event “${name}”`, "received by");
    if (event === "answer") this.#addLine(time, `query of n${node}`, "answered by");
    if (event === "joined" && contacted === 0) this.#addLine(time, `n${node} cannot join: ${failed[0] ?? "no node is up"}`);
    if (event === "rejected") this.#addLine(time, `n${node}: ${reason}`);
  }

  /** Adds a log line. Equal texts within 30 simulated seconds share a line. `countLabel` precedes their number. */
  #addLine(time, text, countLabel) {
    const earlier = this.#log.get(text);
    const line = earlier && time - earlier.last < 30_000 ? earlier : { time, text, count: 0, countLabel };
    this.#log.delete(text);
    this.#log.set(text, Object.assign(line, { last: time, count: line.count + 1 }));
    if (this.#log.size > LINES) this.#log.delete(this.#log.keys().next().value);
  }

  /** The lines of the log, newest first. */
  lines() {
    const format = ({ time, text, count, countLabel }) =>
      `${(time / 1e3).toFixed(1).padStart(7)} s  ${text}${countLabel ? `, ${countLabel} ${count}` : ""}`;
    return [...this.#log.values()].map(format).reverse();
  }

  /** Applies a tool to a node: "crash", "event", "query" or "leave". "crash" restarts a node that is down. */
  applyTool(tool, node) {
    const up = this.nodes[node].state !== "down";
    if (tool === "crash") this.cluster[up ? "crash" : "restart"](node);
    else if (up && tool === "event") this.cluster.event(node, "deploy");
    else if (up && tool === "query") this.cluster.query(node, "who");
    else if (up && tool === "leave") this.cluster.leave(node);
  }

  cut(a, b) {
    this.cluster.cut(a, b);
    this.#cuts.push([a, b]);
  }

  split() {
    this.cluster.partition((this.parts = Math.min(2, this.count)));
  }

  heal() {
    this.cluster.heal();
    this.#cuts = [];
    this.parts = 1;
  }

  /** The x and y coordinates of a node. The nodes form a circle. */
  position(node) {
    const [width, height] = this.#size;
    const angle = (2 * Math.PI * (node + 0.5)) / this.count - Math.PI / 2;
    const side = node * 2 < this.count ? 1 : -1;
    const radius = Math.min(width, height) * (0.42 - 0.06 * this.#separation);
    return [
      width / 2 + radius * Math.cos(angle) + side * this.#separation * Math.min(width * 0.09, 90),
      height / 2 + radius * Math.sin(angle),
    ];
  }

  get radius() {
    return Math.max(3, Math.min(15, (Math.min(...this.#size) * 0.9) / this.count));
  }

  /** The node at these coordinates, or null. */
  nodeAt(x, y) {
    const distance = (node) => Math.hypot(this.position(node)[0] - x, this.position(node)[1] - y);
    const nearest = [...Array(this.count).keys()].reduce((a, b) => (distance(b) < distance(a) ? b : a));
    return distance(nearest) <= this.radius + 8 ? nearest : null;
  }

  /** The colour of each status in which other nodes list this node, and the share of these nodes. */
  statusShares(node) {
    const counts = Object.keys(COLOURS).map((status) => [COLOURS[status], this.nodes[node][status]]);
    const total = counts.reduce((sum, [, count]) => sum + count, 0);
    return total ? counts.filter(([, count]) => count).map(([c, count]) => [c, count / total]) : [[COLOURS.left, 1]];
  }

  draw(context, width, height) {
    this.#size = [width, height];
    context.clearRect(0, 0, width, height);
    const line = (a, b, style, dash) => {
      context.setLineDash(dash);
      context.strokeStyle = style;
      context.beginPath();
      context.moveTo(...a);
      context.lineTo(...b);
      context.stroke();
    };
    const disc = ([x, y], radius, style, filled = true, from = 0, to = 1) => {
      context.beginPath();
      if (filled && to - from < 1) context.moveTo(x, y);
      context.arc(x, y, radius, (from - 0.25) * 2 * Math.PI, (to - 0.25) * 2 * Math.PI);
      context[filled ? "fillStyle" : "strokeStyle"] = style;
      context[filled ? "fill" : "stroke"]();
    };
    context.lineWidth = 1.5;
    for (const [a, b] of this.#cuts) line(this.position(a), this.position(b), "#ff5a5f88", [6, 6]);
    for (const { from, to, age } of this.#packets) {
      const [a, b, progress] = [this.position(from), this.position(to), Math.min(1, age / FLIGHT)];
      line(a, b, `rgba(120, 180, 255, ${0.22 * (1 - progress)})`, []);
      disc([a[0] + (b[0] - a[0]) * progress, a[1] + (b[1] - a[1]) * progress], 1.8, `rgba(170, 210, 255, ${1 - progress})`);
    }
    context.textAlign = "center";
    context.font = `${Math.min(11, this.radius)}px system-ui, sans-serif`;
    for (let node = 0; node < this.count; node++) {
      const [centre, up] = [this.position(node), this.nodes[node].state !== "down"];
      const age = this.#halos.get(node) ?? HALO;
      if (age < HALO) disc(centre, this.radius + (age / HALO) * 22, `rgba(255, 255, 255, ${1 - age / HALO})`, false);
      if (!up) disc(centre, this.radius, "#171c28");
      let from = 0;
      for (const [colour, share] of this.statusShares(node)) disc(centre, this.radius, colour, up, from, (from += share));
      context.fillStyle = up ? "#0b0e14" : "#8d99ae";
      if (this.radius > 8) context.fillText(node, centre[0], centre[1] + 4);
    }
  }
}
