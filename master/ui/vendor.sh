#!/bin/sh
# Updates the committed libraries in assets/vendor/. Run it only after changing a version below. Requires npm.
set -eu
preact=11.3.0
htm=3.1.1
xterm=6.0.0
fit=0.11.0

cd "$(dirname "$0")/assets/vendor"
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
for package in preact@$preact htm@$htm @xterm/xterm@$xterm @xterm/addon-fit@$fit; do
    name=$(basename "${package%@*}")
    mkdir "$scratch/$name"
    (cd "$scratch" && tar -xzf "$(npm pack --silent "$package")" -C "$name" --strip-components=1)
done
# Rewrite bare imports to relative paths for browsers, and drop references to source maps, which are not vendored.
take() { sed -e "s|from\"preact\"|from\"./preact.mjs\"|g" -e '/^\/\/# sourceMappingURL/d' "$scratch/$1" >"$2"; }
take preact/dist/preact.mjs preact.mjs
take preact/hooks/dist/hooks.mjs hooks.mjs
take htm/dist/htm.mjs htm.mjs
take xterm/lib/xterm.mjs xterm.mjs
take xterm/css/xterm.css xterm.css
take addon-fit/lib/addon-fit.mjs fit.mjs
for name in preact htm xterm; do cp "$scratch/$name/LICENSE" "LICENSE.$name"; done
sha256sum ./*.mjs ./*.css >SHA256SUMS
