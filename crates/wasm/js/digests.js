// Prints the digest of each cluster and scenario in the input. tests/wasm/node.rs compares them with the native simulator.
//
//     node digests.js serf.wasm < input.json

import { readFileSync } from "node:fs";

import { Cluster } from "./cluster.js";

const wasm = new WebAssembly.Module(readFileSync(process.argv[2]));
const { clusters, scenarios } = JSON.parse(readFileSync(0, "utf8"));

for (const options of clusters) {
  const cluster = await Cluster.create(wasm, options);
  cluster.step(10_000);
  cluster.event(1, "deploy", "v1");
  cluster.partition(2);
  cluster.step(40_000);
  cluster.heal();
  cluster.crash(2);
  cluster.step(60_000);
  console.log(cluster.digest());
}
for (const options of scenarios) console.log((await Cluster.scenario(wasm, options)).digest);
