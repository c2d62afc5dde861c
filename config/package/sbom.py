"""The software bill of materials of a release, in CycloneDX 1.6. Each program lists all components that it contains."""

import json
import time
import uuid
from typing import Any
from urllib.parse import quote

from components import Component
from programs import Program
from sources import Sources


def package_url(component: Component) -> str:
    kind = "cargo" if component.sha256 else "generic"
    return f"pkg:{kind}/{quote(component.name)}@{quote(component.version)}"


def library(component: Component) -> dict[str, Any]:
    entry: dict[str, Any] = {
        "type": "library",
        "bom-ref": package_url(component),
        "name": component.name,
        "version": component.version,
        "purl": package_url(component),
        "licenses": [{"expression": component.license}],
    }
    if component.sha256:
        entry["hashes"] = [{"alg": "SHA-256", "content": component.sha256}]
    return entry


def application(name: str, version: str) -> dict[str, Any]:
    licenses = [{"expression": "Apache-2.0"}]
    return {"type": "application", "bom-ref": name, "name": name, "version": version, "licenses": licenses}


def text(sources: Sources, linked: dict[Program, list[Component]]) -> str:
    programs = {f"barque-{program.platform}": components for program, components in linked.items()}
    libraries = sorted({component for components in linked.values() for component in components})

    dependencies = [{"ref": "barque", "dependsOn": list(programs)}]
    for name, components in programs.items():
        dependencies.append({"ref": name, "dependsOn": [package_url(component) for component in components]})
    metadata: dict[str, Any] = {
        "timestamp": time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(sources.time)),
        "component": application("barque", sources.version),
    }
    if sources.commit:
        metadata["properties"] = [{"name": "barque:commit", "value": sources.commit}]

    document = {
        "bomFormat": "CycloneDX",
        "specVersion": "1.6",
        "serialNumber": uuid.uuid5(uuid.NAMESPACE_OID, sources.digest).urn,
        "version": 1,
        "metadata": metadata,
        "components": [*(application(name, sources.version) for name in programs), *map(library, libraries)],
        "dependencies": dependencies,
    }
    return json.dumps(document, indent=2) + "\n"
