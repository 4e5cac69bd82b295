"""The checks of addresses accept the IPv4 addresses and networks that ``ipaddress`` does."""

import ipaddress
import random

import pytest

from sextant._shared.kube.apimachinery.field import Path
from sextant._shared.kube.kinds.strategies import addresses

OCTETS = ["0", "0", "0", "1", "00", "09", "127", "128", "169", "224", "254", "255", "256", "٣", "", "1\n"]


def is_canonical(parse, text):
    try:
        return str(parse(text)) == text
    except ValueError:
        return False


@pytest.mark.parametrize(
    ("check", "parse"), [(addresses.check_ip, ipaddress.ip_address), (addresses.check_cidr, ipaddress.ip_network)]
)
def test_any_dotted_text(check, parse):
    rng = random.Random(0)
    suffixes = ["", "", "", "/0", "/1", "/8", "/08", "/24", "/31", "/32", "/33"]
    texts = [".".join(rng.choices(OCTETS, k=4)) + rng.choice(suffixes) for _ in range(1500)]
    accepted = [text for text in texts if not check(text, Path("a"))]
    assert accepted == [text for text in texts if is_canonical(parse, text)] != []
