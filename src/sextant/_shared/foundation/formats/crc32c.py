"""CRC-32C (Castagnoli), the checksum of etcd's and Prometheus' files."""

import google_crc32c


def checksum(data: bytes, crc: int = 0) -> int:
    """Return the CRC-32C of ``data``, continuing from ``crc``."""
    return int(google_crc32c.extend(crc, bytes(data)))
