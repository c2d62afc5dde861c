"""The file with the licenses of third-party code. Each text is given once, for all components that have it."""

import textwrap

from components import Component

INTRODUCTION = """\
Third-party software in Barque

Barque's programs contain the components below, unmodified. The source code of each Rust crate is in Cargo's public
registry, under its name and version. The license texts follow this list.
"""
WIDTH = 120


def text(components: list[Component]) -> str:
    lines = [INTRODUCTION]
    # The keys leave out white space, in which copies of one license often differ.
    texts: dict[str, str] = {}
    users: dict[str, list[str]] = {}
    for component in components:
        name = f"{component.name} {component.version}"
        lines.append(f"{name}: {component.license}")
        for license_text in component.texts:
            key = "".join(license_text.split())
            texts.setdefault(key, license_text.strip("\n"))
            users.setdefault(key, []).append(name)

    for key, license_text in texts.items():
        heading = textwrap.fill(", ".join(dict.fromkeys(users[key])), WIDTH, break_on_hyphens=False)
        lines += ["", "=" * WIDTH, heading, "=" * WIDTH, "", license_text]
    return "\n".join(lines) + "\n"
