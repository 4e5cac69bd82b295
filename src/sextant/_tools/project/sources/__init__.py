"""What a folder holds: the paths that it may name, and the programs in it that can be built."""
