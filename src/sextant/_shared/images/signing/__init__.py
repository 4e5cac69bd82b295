"""Signatures and attestations as cosign writes them: keys, DSSE, in-toto, and their places in a registry."""
