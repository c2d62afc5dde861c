"""The commands of the manual, so that cases run what people read."""

import re
import textwrap

from . import root


def manual(page: str, heading: str) -> str:
    """The commands of all blocks in a section of the manual."""
    return "".join(manual_blocks(page, heading))


def manual_blocks(page: str, heading: str) -> list[str]:
    """The commands of each `sh` and `console` block in a section, without prompts and output."""
    blocks = []
    for language, text in re.findall(r"(?ms)^ *```(sh|console)\n(.*?)^ *```$", section(page, heading)):
        lines = textwrap.dedent(text).splitlines(keepends=True)
        if language == "console":
            lines = [line.removeprefix("$ ") for line in lines if line.startswith("$ ")]
        blocks.append("".join(lines))
    assert blocks, f"{page}: no commands in {heading}"
    return blocks


def section(page: str, heading: str) -> str:
    """The text from a heading to the next one."""
    _, found, rest = (root.CHECKOUT / "docs" / page).read_text().partition(f"# {heading}\n")
    assert found, f"{page} has no heading {heading}"
    return rest.split("\n#")[0]
