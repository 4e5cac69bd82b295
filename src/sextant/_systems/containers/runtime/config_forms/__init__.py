"""What containerd's configuration files may say in other terms: the first format, and names of plug-ins."""
