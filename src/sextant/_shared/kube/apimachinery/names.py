"""Generation of UIDs, and of object names from ``metadata.generateName``."""

import os
import random

# No vowels and no 0, 1, 3: generated names cannot spell words or be misread.
ALPHABET = "bcdfghjklmnpqrstvwxz2456789"
SUFFIX_LENGTH = 5
MAXIMUM_PREFIX_LENGTH = 63 - SUFFIX_LENGTH


def new_uid() -> str:
    """Return a random UUID as text, like ``str(uuid.uuid4())`` at a fraction of its cost."""
    digits = os.urandom(16).hex()
    variant = "89ab"[int(digits[16], 16) % 4]
    return f"{digits[:8]}-{digits[8:12]}-4{digits[13:16]}-{variant}{digits[17:20]}-{digits[20:]}"


def random_suffix(rng: random.Random, length: int = SUFFIX_LENGTH) -> str:
    return "".join(rng.choice(ALPHABET) for _ in range(length))


def generate_name(prefix: str, rng: random.Random) -> str:
    """Return ``prefix``, cut to 58 characters, plus five random ones. The caller must check uniqueness."""
    return prefix[:MAXIMUM_PREFIX_LENGTH] + random_suffix(rng)
