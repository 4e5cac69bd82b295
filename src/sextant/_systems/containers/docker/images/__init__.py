"""The images of Docker's clients.

They are the node's own images, so a pod can use one as soon as it is built. ``catalog`` knows which of the node's
images and names have come through the engine. Only those are listed, removed and pruned.
"""
