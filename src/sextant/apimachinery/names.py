"""Generation of object names from ``metadata.generateName``."""

import random

# No vowels and no 0, 1, 3: generated names cannot spell words or be misread.
ALPHABET = "bcdfghjklmnpqrstvwxz2456789"
SUFFIX_LENGTH = 5
MAXIMUM_PREFIX_LENGTH = 63 - SUFFIX_LENGTH


def random_suffix(rng: random.Random, length: int = SUFFIX_LENGTH) -> str:
    return "".join(rng.choice(ALPHABET) for _ in range(length))


def generate_name(prefix: str, rng: random.Random) -> str:
    """Return ``prefix``, cut to 58 characters, plus five random ones. The caller must check uniqueness."""
    return prefix[:MAXIMUM_PREFIX_LENGTH] + random_suffix(rng)
