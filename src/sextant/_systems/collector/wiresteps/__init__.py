"""The loops over items of components that OTTL does not describe, built on ``wireplan``'s views, nodes and steps.

mypyc compiles all modules but ``fallback``. Settings, timers and delivery stay in the components' own packages.
"""
