"""What the other packages need of the machine: mounts, descriptors, records on disk, locks."""
