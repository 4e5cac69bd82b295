"""What a rehearsed change has caused. Pure, and linear in the size of the cluster."""
