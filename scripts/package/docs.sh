#!/usr/bin/env bash
# Copies the manual and deploy/ into a directory of a package: scripts/package/docs.sh DIR
# A package has no source files, so links to them become plain text.
set -euo pipefail

mkdir -p "${1:?usage: scripts/package/docs.sh DIR}"
DOC=$(cd "$1" && pwd)
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

cp -R README.md CHANGELOG.md SECURITY.md ARCHITECTURE.md CONTRIBUTING.md LICENSE-APACHE LICENSE-MIT docs deploy "$DOC"
rm -r "$DOC/deploy/debian"
find "$DOC" -name '*.md' | while read -r page; do
    sed -E 's#\[([^][]*)\]\((\.\./)*(bin|clients|crates|examples|proto|scripts|src|tests|tools)/[^)]*\.(rs|sh|py|js|json|go|proto|md)\)#\1#g
        s#\[([^][]*)\]\((\.\./)*(bin|clients|crates|proto|scripts|src|tests|tools)[/a-z0-9_-]*\)#\1#g' "$page" >"$page.new"
    mv "$page.new" "$page"
done
