#!/usr/bin/env bash
# Checks the dependencies' licences, duplicates and sources, and advisories where their database can be fetched.
set -euo pipefail
cd "$(dirname "$0")/.."

if cargo deny fetch db; then
  cargo deny check
else
  cargo deny check bans licenses sources
  echo "NOT CHECKED: advisories (their database cannot be reached from here)"
fi
