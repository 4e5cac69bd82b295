"""A container's files, in any of its states: archives in and out, export, and the changes to its image.

A running container can replace any path with a link at any moment. So paths are not checked and then used: a worker
process uses them, whose root directory is the container's (``view``). ``archives`` has ``forking`` start it.
"""
