"""Takes secrets out of findings, which people paste into tickets. The rules see the text as it is."""

import re
from dataclasses import replace

from sextant._diagnosis.calls import environment
from sextant._diagnosis.findings import Finding
from sextant._diagnosis.pods import containers
from sextant._diagnosis.snapshot import Snapshot
from sextant.foundation._secrets import MASK, is_secret_name, mask_secrets, split_login

_SHORTEST_VALUE = 6


def _secrets_in(name: str, value: str) -> list[str]:
    """Return a secret variable's value, or a URL's password with the pieces that a parser may take for an address."""
    if is_secret_name(name):
        return [value]
    scheme, login, _ = split_login(value)
    password = login.partition(":")[2] if scheme else ""
    if re.match(r"\d+/|\$[({]", password):  # a port before a path with an @, or a reference
        return []
    return [password, *re.split(r"[@#/?]", password)]


def without_secrets(snapshot: Snapshot, finding: Finding) -> Finding:
    """Mask what looks like a secret, and the values of the quoted pods' secret variables wherever they stand."""
    quoted = {one.object for one in finding.evidence if one.object and one.object.kind == "Pod"}
    values = {
        value
        for pod in filter(None, map(snapshot.find, quoted))
        for container in containers(pod)
        for name, text in environment(snapshot, container).items()
        for value in _secrets_in(name, text)
        if len(value) >= _SHORTEST_VALUE
        if not all(character.islower() or character in "-_./" for character in value)  # "postgres" also names things
    }

    def masked(text: str) -> str:
        for value in sorted(values, key=len, reverse=True):
            text = text.replace(value, MASK)
        return mask_secrets(text)

    evidence = tuple(replace(one, text=masked(one.text)) for one in finding.evidence)
    return replace(finding, cause=masked(finding.cause), next_step=masked(finding.next_step), evidence=evidence)
