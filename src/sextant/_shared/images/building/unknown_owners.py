"""BuildKit takes a name in ``--chown`` that the image lacks for root, and buildah fails.

Only the build can tell which names exist at a step, so the step that has failed is corrected, and the build repeated.
"""

import re

UNKNOWN_OWNER = re.compile(r'looking up UID/GID for "(?P<user>[^":]*):?(?P<group>[^"]*)": .*?run (?P<kind>[ug]id)')


def with_known_owner(dockerfile: str, failure: re.Match[str], stage: int, steps_left: int) -> str:
    """Correct the step of a ``stage``, counted from 1, that ``steps_left`` others follow. Each step has one line."""
    lines = dockerfile.removesuffix("\n").split("\n")
    starts = [number for number, line in enumerate(lines) if line.startswith("FROM ")] + [len(lines)]
    position = starts[stage] - 1 - steps_left
    if position <= starts[stage - 1]:  # an ONBUILD of its base
        return dockerfile
    owner = f"0:{failure['group'] or 0}" if failure["kind"] == "uid" else failure["user"]
    lines[position] = re.sub(r"--chown=\S+", lambda _: f"--chown={owner}", lines[position], count=1)
    return "\n".join(lines) + "\n"
