"""The quick way for plain IPv4 addresses gives the same as the general one."""

import random
import re

from sextant._shared.kube.apimachinery.field import Path
from sextant._shared.kube.kinds.strategies import addresses, checks

OCTETS = ["0", "0", "0", "1", "00", "09", "127", "128", "169", "224", "254", "255", "256", "٣", "", "1\n"]


def verdicts(texts):
    functions = (addresses.check_ip, addresses.check_cidr, addresses.ip_warnings, checks.endpoint_ip)
    return [function(text, Path("a")) for text in texts for function in functions]


def test_any_dotted_text(monkeypatch):
    rng = random.Random(0)
    suffixes = ["", "", "", "/0", "/1", "/8", "/08", "/24", "/31", "/32", "/33"]
    texts = [".".join(rng.choices(OCTETS, k=4)) + rng.choice(suffixes) for _ in range(1500)]
    quick = verdicts(texts)
    for name in ("_PLAIN_IPV4", "_PLAIN_IPV4_CIDR"):
        monkeypatch.setattr(addresses, name, re.compile("never"))
    assert quick == verdicts(texts)
    assert [] in quick[1::4]
