"""Prints the packages that Home Assistant would install at its first start. The tests' machines have no internet."""

import json
from pathlib import Path

from homeassistant import bootstrap, requirements
from homeassistant.auth.mfa_modules import totp

print(*totp.REQUIREMENTS, sep="\n")
components = Path(bootstrap.__file__).with_name("components")
wanted, seen = {"history", *bootstrap.DEFAULT_INTEGRATIONS, *bootstrap.BASE_PLATFORMS}, set()
while wanted:
    name = wanted.pop()
    seen.add(name)
    manifest = json.loads((components / name / "manifest.json").read_text())
    print(*manifest.get("requirements", []), sep="\n")
    discovery = [other for other, keys in requirements.DISCOVERY_INTEGRATIONS.items() if manifest.keys() & keys]
    wanted |= {*manifest.get("dependencies", []), *manifest.get("after_dependencies", []), *discovery} - seen
