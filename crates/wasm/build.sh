#!/usr/bin/env bash
# Builds the simulator for wasm32-unknown-unknown, tests the module under Node.js, and copies it with its demo page to a folder
# for a web server. Exits with 3 if a tool is missing.
#
#   crates/wasm/build.sh                       # into target/wasm, or $CARGO_TARGET_DIR/wasm
#   python3 -m http.server -d target/wasm/site # then open http://localhost:8000
set -euo pipefail
root=$(cd "$(dirname "$0")/../.." && pwd)
target=wasm32-unknown-unknown
out=${SERF_WASM_DIR:-${CARGO_TARGET_DIR:-$root/target}/wasm}

missing() {
    echo "crates/wasm/build.sh: $*" >&2
    exit 3
}
library=$("${RUSTC:-rustc}" --print target-libdir --target $target)
[ -d "$library" ] || missing "the Rust target $target is missing: run \`rustup target add $target\`."
command -v node > /dev/null || missing "\`node\` is missing: install Node.js 18 or later."

cd "$root/crates/wasm"
"${CARGO:-cargo}" build --profile wasm --target $target --target-dir "$out" -p serfdom-wasm
mkdir -p "$out/site"
cp "$out/$target/wasm/serfdom_wasm.wasm" "$out/site/serf.wasm"
cp js/cluster.js js/package.json js/demo/index.html js/demo/scene.js "$out/site/"
SERF_WASM=$out/site/serf.wasm node --test js/cluster.test.js
# The example of the documentation.
example=$(sed -n '/^```js$/,/^```$/{/^```/!p}' "$root/crates/wasm/README.md")
output=$(cd "$out/site" && node --input-type=module -e "$example")
[ "${output%%$'\n'*}" = failed ] || { echo "crates/wasm/README.md: the example prints: $output" >&2; exit 1; }
echo "$out/site: serf.wasm ($(wc -c < "$out/site/serf.wasm") bytes), cluster.js, and the demo page"
