"""Fault exploration for unmodified Kubernetes controllers, behind ``sextant test --explore``.

Clean runs of a scenario give a reference. The scenario is then repeated with one fault each, injected by a proxy, and
must end as the reference does. The fault patterns and the differential oracles follow Sieve (OSDI 2022).
"""
