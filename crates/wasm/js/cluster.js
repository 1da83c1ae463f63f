// A simulated Serf cluster for browsers and Node.js. A WebAssembly module runs full nodes on a virtual network, in virtual
// time. See crates/wasm/README.md.
//
//     const bytes = await (await fetch("serf.wasm")).arrayBuffer();      // in Node.js: await readFile("serf.wasm")
//     const cluster = await Cluster.create(bytes, { nodes: 30, seed: 7, loss: 0.05 });
//     cluster.crash(3);
//     cluster.step(20_000);
//     console.log(cluster.events(), cluster.members(0)[3].status);
//
// Nodes are numbers from 0, times are simulated milliseconds. An invalid call throws a ClusterError and changes nothing. The
// same seed and the same calls give the same run, to the byte, here and in the native simulator.

const encoder = new TextEncoder();
const decoder = new TextDecoder();

/** An invalid call, or a failure of the module. */
export class ClusterError extends Error {
  name = "ClusterError";
}

/** One instance of the module. It holds one cluster. */
class Module {
  static async load(wasm) {
    const instance = await WebAssembly.instantiate(wasm, {});
    // `instantiate` returns { module, instance } for bytes, and only the instance for a compiled module.
    return new Module((instance.instance ?? instance).exports);
  }

  #exports;
  #failure = null;

  constructor(exports) {
    this.#exports = exports;
  }

  /** Sends a request to the module and returns its result. Throws a ClusterError if it is rejected or the module fails. */
  call(request) {
    if (this.#failure) throw new ClusterError(this.#failure);
    const bytes = encoder.encode(JSON.stringify(request, stringifyUnsafeNumbers));
    let status;
    try {
      const address = this.#exports.serf_reserve(bytes.length);
      if (address === 0) throw new ClusterError(`a request of ${bytes.length} bytes is too long`);
      new Uint8Array(this.#exports.memory.buffer, address, bytes.length).set(bytes);
      status = this.#exports.serf_call();
    } catch (trap) {
      if (!(trap instanceof WebAssembly.RuntimeError)) throw trap;
      // A panic of the module is a bug. The cluster is unusable.
      this.#failure = `the module failed, which is a bug: ${this.#answer() || trap.message}`;
      throw new ClusterError(this.#failure, { cause: trap });
    }
    const answer = this.#answer();
    if (status !== 0) throw new ClusterError(answer);
    return JSON.parse(answer);
  }

  #answer() {
    const { memory, serf_answer, serf_answer_len } = this.#exports;
    return decoder.decode(new Uint8Array(memory.buffer, serf_answer(), serf_answer_len()));
  }
}

/**
 * Converts numbers that JSON cannot represent exactly to strings: BigInts, NaN, infinities, and numbers from 2^53 on. The
 * module accepts a BigInt as a seed, and rejects the others.
 */
function stringifyUnsafeNumbers(key, value) {
  if (typeof value === "bigint" || Number.isNaN(value) || Math.abs(value) === Infinity) return `${value}`;
  return typeof value === "number" && Math.abs(value) >= 2 ** 53 ? `${value}, which is not exact` : value;
}

/** A simulated cluster. {@link Cluster.create} returns one. */
export class Cluster {
  #module;

  /**
   * Creates a cluster, in its own instance of the module.
   *
   * @param {BufferSource | WebAssembly.Module} wasm the module
   * @param {object} [options]
   * @param {number} [options.nodes] 1 to 1000, 10 by default. Memory grows with its square
   * @param {number | bigint | string} [options.seed] 0 to 2^64 - 1, 1 by default. Use a BigInt or a string from 2^53 on
   * @param {"lan" | "wan" | "local" | "fast"} [options.profile] the timing profile of the nodes, "lan" by default
   * @param {boolean} [options.formed] whether the nodes list each other from the start, true by default. Otherwise each
   *   joins node 0
   * @param {number} [options.latency] latency of a packet in milliseconds, 0 to 60000, 0.3 by default
   * @param {number} [options.jitter] maximum random addition to the latency, 0.2 by default
   * @param {number} [options.loss] share of packets that are lost, 0 to 1, 0 by default
   * @returns {Promise<Cluster>}
   */
  static async create(wasm, { latency, jitter, loss, ...options } = {}) {
    const module = await Module.load(wasm);
    const defaults = { nodes: 10, seed: 1, profile: "lan", formed: true };
    module.call({ ...defaults, ...options, link: { latency, jitter, loss }, do: "create" });
    return new Cluster(module);
  }

  /**
   * Runs a random scenario with faults. Throws an error if it breaks a rule of the simulator. The digest is that of
   * `serf-sim replay --seed SEED --nodes NODES`.
   *
   * @param {BufferSource | WebAssembly.Module} wasm the module
   * @param {{ seed?: number | bigint | string, nodes?: number }} [options] nodes: the maximum number of nodes, 3 to 32
   * @returns {Promise<{ digest: string, time: number, steps: number }>}
   */
  static async scenario(wasm, options = {}) {
    return (await Module.load(wasm)).call({ seed: 1, nodes: 9, ...options, do: "scenario" });
  }

  /** @private */
  constructor(module) {
    this.#module = module;
  }

  /** Advances the simulated time, by at most an hour. The call cannot be interrupted. */
  step(ms) {
    this.#module.call({ do: "step", ms });
  }

  /** Changes the link between all nodes. The options are those of {@link Cluster.create}. Missing ones do not change. */
  link({ latency, jitter, loss } = {}) {
    this.#module.call({ do: "link", latency, jitter, loss });
  }

  /** Drops all packets between two nodes, or only those from the first to the second. */
  cut(from, to, { oneWay = false } = {}) {
    this.#module.call({ do: "cut", from, to, one_way: oneWay });
  }

  /** Splits the network into this many partitions of adjacent nodes. A list sets the partition of each node instead. */
  partition(parts) {
    this.#module.call({ do: "partition", parts });
  }

  /** Removes all cuts and partitions. The loss of the link does not change. */
  heal() {
    this.#module.call({ do: "heal" });
  }

  /** Kills the process of a node. */
  crash(node) {
    this.#module.call({ do: "crash", node });
  }

  /** Starts a new process for a node. It joins up to three running nodes, and reports the result as "joined". */
  restart(node) {
    this.#module.call({ do: "restart", node });
  }

  /** Makes one node join another. */
  join(node, to) {
    this.#module.call({ do: "join", node, to });
  }

  /** Makes a node leave. Its process ends afterwards, which is reported as "left". */
  leave(node) {
    this.#module.call({ do: "leave", node });
  }

  /** Fires a user event from a node. */
  event(node, name, payload = "") {
    this.#module.call({ do: "event", node, name, payload });
  }

  /**
   * Sends a query from a node. Each node replies with its name. The replies are events.
   * @returns {number} the ID of the query in these events
   */
  query(node, name, payload = "") {
    return this.#module.call({ do: "query", node, name, payload });
  }

  /**
   * The members that a node lists.
   * @returns {{ node: number, name: string, addr: string, status: "alive" | "leaving" | "left" | "failed" }[]}
   */
  members(of) {
    return this.#module.call({ do: "members", of });
  }

  /**
   * The state of each node, the number of nodes that it lists as alive (itself included), and the numbers of other
   * running nodes that list it as alive, suspect, leaving, failed or left.
   * @returns {{ state: "down" | "alive" | "leaving" | "left", knows: number, alive: number, suspect: number,
   *   leaving: number, failed: number, left: number }[]}
   */
  nodes() {
    return this.#module.call({ do: "nodes" });
  }

  /**
   * The events that nodes reported since the last call, oldest first. At most 10000 are kept. Each has a `time`, a `node`,
   * an `event`, and further fields:
   *
   * - `member-join`, `member-leave`, `member-failed`, `member-update`, `member-reap`: `members`, a list of nodes
   * - `user`: `name`, `ltime`, `payload`; `query`: the same and its `source`
   * - `answer`: `query`, `from`, `payload`; `query-ended`: `query`, and `reason`: "complete", "timed out" or "closed"
   * - `joined`: the number of `contacted` nodes, and `failed`, a list of errors; `left`: none; `rejected`: `reason`
   */
  events() {
    return this.#module.call({ do: "events" });
  }

  /**
   * Sender and recipient of the datagrams delivered since the last call, oldest first. At most 2000 are kept.
   * @returns {[from: number, to: number][]}
   */
  packets() {
    return this.#module.call({ do: "packets" });
  }

  /** A hash of the run. It is equal for two runs only if the same nodes received the same data at the same times. */
  digest() {
    return this.#module.call({ do: "digest" });
  }

  /**
   * Totals since the start. `bytes` include headers. `steps` are the processed events of the simulation.
   * @returns {{ time: number, nodes: number, up: number, datagrams: number, delivered: number, lost: number,
   *   bytes: number, steps: number, events_dropped: number }}
   */
  stats() {
    return this.#module.call({ do: "stats" });
  }
}
