"""Names of kernel parameters, which may be written with dots or with slashes (sysctl.d(5))."""

_SWAP = str.maketrans("./", "/.")


def dotted(name: str) -> str:
    """With dots between the parts; a dot inside a part, as in the link ``eth0.100``, is then a slash."""
    return name.translate(_SWAP) if "/" in name.partition(".")[0] else name


def path_of(name: str) -> str:
    """Where it is below /proc/sys."""
    return dotted(name).translate(_SWAP)
